"""tests/bench/peers/run as a module, for the benchmarks that build on it."""
import importlib.machinery
import importlib.util
import pathlib
from typing import Any


def load_program(path: pathlib.Path) -> Any:
    """As a module: `import` finds only names that end with .py."""
    loader = importlib.machinery.SourceFileLoader(path.name, str(path))
    module = importlib.util.module_from_spec(
        importlib.machinery.ModuleSpec(path.name, loader, origin=str(path)))
    module.__file__ = str(path)
    loader.exec_module(module)
    return module


peers_run = load_program(pathlib.Path(__file__).resolve().with_name("run"))
