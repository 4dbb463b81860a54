"""Stand-ins for packages of compiled GPU kernels."""

import importlib.abc
import importlib.machinery
import sys
from types import ModuleType
from unittest.mock import MagicMock


class _Enumeration(type):
    """A class of a compiled library. Its members are numbered as they are asked for."""

    def __getattr__(cls, name):
        if name.startswith("_"):
            raise AttributeError(name)
        return cls.__members__.setdefault(name, len(cls.__members__))

    def __call__(cls, *arguments, **options):
        return MagicMock()


class _Module(ModuleType):
    __path__, __version__, __all__ = (), "99.0.0", ("get_cudnn_version",)

    def __getattr__(self, name):
        if name.startswith("__"):
            raise AttributeError(name)
        is_class = name[0].isupper() and self.__name__ == "transformer_engine_torch"
        member = _Enumeration(name, (), {"__members__": {}}) if is_class else MagicMock()
        setattr(self, name, member)
        return member


class _Finder(importlib.abc.Loader):
    def __init__(self, packages):
        self.packages = packages

    def find_spec(self, name, path, target=None):
        if name.split(".")[0] not in self.packages:
            return None
        return importlib.machinery.ModuleSpec(name, self)

    def create_module(self, spec):
        return _Module(spec.name)

    def exec_module(self, module):
        pass


def stand_in_for(*packages):
    """Let these packages, and anything in them, be imported."""
    sys.meta_path.insert(0, _Finder(packages))
