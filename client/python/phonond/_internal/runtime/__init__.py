"""Clocks, threads, forks and locks that are safe against interrupts. Every layer uses them; they send no command.

    clock         the monotonic clock, jitter and Backoff
    claims        mutexes and latches that survive KeyboardInterrupt and signal handlers
    background    threads that exist only while they have work
    threads       runs blocking calls in threads, for the asyncio API
    cancellation  tells such a call that its task was cancelled
    coroutines    runs the coroutines that the application's callbacks return
    forks         notices a fork, and resets objects in the child
    termination   flushes when SIGTERM ends the program
"""
