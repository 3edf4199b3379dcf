"""Mutation testing: apply small changes to the code, one at a time, and count the survivors.

``changes.py`` generates the mutations, ``selection.py`` says where, and ``trials.py`` runs
the tests.
"""
