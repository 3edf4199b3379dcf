"""Do the tests see? Make small changes in the code, one at a time, and count those that no test
notices. ``changes.py`` makes the changes, and ``trials.py`` runs the tests."""
