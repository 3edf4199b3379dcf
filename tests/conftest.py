import gc

import pytest

# so that a failed assertion in shared code shows its values
pytest.register_assert_rewrite("tests.support")

# A simulated roll makes millions of short-lived objects. By default, Python looks for cycles after
# every 700 of them.
gc.set_threshold(50_000)
