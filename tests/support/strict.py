"""A base class that rejects the assignment of an attribute that it does not declare.

Tests inject faults by assigning attributes. Without this check, a misspelled or renamed attribute
would inject nothing, and its test would keep passing.
"""

import sys
from typing import ClassVar

CONSTRUCTORS = ("__init__", "__post_init__")


class StrictAttributes:
    """An attribute is declared if the class has or annotates it, or if a constructor assigns it."""

    # The attribute names that are known to be declared. They are cached, because checking every
    # assignment would slow the simulation down.
    _declared: ClassVar[set[str]]

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        cls._declared = set()

    def __setattr__(self, name: str, value: object) -> None:
        if name not in self._declared:
            caller = sys._getframe(1)
            is_own_constructor = (
                caller.f_code.co_name in CONSTRUCTORS and caller.f_locals.get("self") is self
            )
            if not is_own_constructor and not _is_in_class(type(self), name):
                raise AttributeError(f"{type(self).__name__} does not declare {name!r}")
            self._declared.add(name)
        object.__setattr__(self, name, value)


def _is_in_class(cls: type, name: str) -> bool:
    is_annotated = any(name in getattr(base, "__annotations__", {}) for base in cls.__mro__)
    return is_annotated or hasattr(cls, name)
