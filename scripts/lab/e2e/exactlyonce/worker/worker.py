"""The Python application of all workloads. Each workload documents its role's protocol."""

from importlib import import_module

from common import options

# Only the role's module is imported, because the others need drivers, and APIs that released packages lack.
MODULES = {"read": "respond", "meter": "respond", "counting": "mixing", "recording": "mixing"}
import_module(MODULES.get(options.role, options.role)).main()
