"""The Python application of all workloads. Each workload documents its role's protocol."""

from importlib import import_module

from common import options

# Only the role's module is imported, because the others need drivers, and APIs that released packages lack.
import_module("respond" if options.role in ("read", "meter") else options.role).main()
