"""The package version. "make packages" replaces it with the version of the commit."""

__version__ = "0.7.1.dev0"
