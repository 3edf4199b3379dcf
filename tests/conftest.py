import pytest

# so that a failed assertion in shared code shows its values
pytest.register_assert_rewrite("tests.support")
