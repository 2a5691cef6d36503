"""Tests what SIGTERM does to a program."""

import signal
from typing import Tuple

from .harness import Case


class TerminationTest(Case):
    def terminate(self, behaviour: str) -> Tuple[int, int]:
        """Returns the program's exit status, and how many events it has stored."""
        collection = f"{self.name}.{behaviour}"
        self.running = self.program("terminated", collection, behaviour)
        self.running.expect("working")
        self.running.signal(signal.SIGTERM)
        return self.running.wait(), int(self.client.get(collection) or 0)

    def test_program_flushes_and_dies_of_the_signal(self) -> None:
        for behaviour in ("sleeps", "has_threads", "has_threads_and_a_socket_timeout", "catches_everything",
                          "is_stuck_in_c", "runs_a_loop", "aggregates", "sets_while_an_aggregator_closes",
                          "is_imported_by_uvicorn"):
            self.assertEqual(self.terminate(behaviour), (-signal.SIGTERM, 10), behaviour)

    def test_flush_at_exit_is_not_cut_short(self) -> None:
        self.assertEqual(self.terminate("stores_slowly"), (-signal.SIGTERM, 10))

    def test_program_with_nothing_to_flush_dies_at_once(self) -> None:
        self.assertEqual((self.terminate("holds_only_a_lock"), self.running.line()), ((-signal.SIGTERM, 0), None))
        self.assertEqual(self.terminate("is_stuck_in_c_without_work"), (-signal.SIGTERM, 0))

    def test_child_flushes_what_its_threads_have_cached(self) -> None:
        self.assertEqual(self.terminate("forks_a_child_with_threads"), (0, 10))

    def test_signal_for_the_programs_handler_or_its_child_does_not_end_it(self) -> None:
        self.assertEqual(self.terminate("handles_the_first_signal"), (0, 10))
        self.assertEqual(self.terminate("misses_a_signal"), (0, 10))
        self.assertEqual(self.terminate("terminates_a_child"), (0, 20))
