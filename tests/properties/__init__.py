import pytest

# Make pytest show the values in a promise's failed assertion.
pytest.register_assert_rewrite("tests.properties.invariants")
