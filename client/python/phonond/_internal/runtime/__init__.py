"""Clocks, threads, forks and locks that are safe against interrupts. Every layer uses them; they send no command."""
