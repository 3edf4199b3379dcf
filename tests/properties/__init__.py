import pytest

# Make pytest show the values in an invariant's failed assertion.
pytest.register_assert_rewrite("tests.properties.invariants")
