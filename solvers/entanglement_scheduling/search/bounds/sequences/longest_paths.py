"""The most rewarding sequence of starts on a group of pools: a longest path in its automaton.

Each start of an alternative earns the Lagrange multiplier of its window. The group's *collision
automaton* has a path for each sequence of starts that do not collide on its pools of qubits.

In the shapes of arrays, there are A alternatives, W windows and H slots in all.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.proofs.automaton import Automaton, Flags
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel


class LongestPaths:
    """The subproblem of one group: the longest path in its automaton, by dynamic programming.

    The automaton merges protocols that behave alike into K *kinds*. Each of its edges makes a
    *move*, which starts a set of kinds, and then waits for some slots. Edge e leads from the state
    `source[e]` to `target[e]`, makes the move `move[e]`, and lasts `slots[e]`. Paths begin in
    state 0.

    Attributes
    ----------
    kind
        (A,): the kind of each alternative; -1 if the automaton ignores it.
    to_go
        At the index `slot * states + state`: the most that a path can still earn from there on,
        under the multipliers of the last `solve`. Entry 0 is thus the group's optimum.
    """

    def __init__(self, windows: WindowModel, automaton: Automaton) -> None:
        self.windows = windows
        self.automaton = automaton
        self.states = len(automaton.states)

        # `windows.shape` is, for each alternative, the index of its pattern of qubit use, and
        # `automaton.kind` maps these patterns to kinds.
        self.kind = automaton.kind[windows.shape]
        kind_count = len(automaton.forbids)
        self._alternatives_of_kind = [
            np.flatnonzero(self.kind == kind) for kind in range(kind_count)
        ]

        # The last edges may end after slot H, so `to_go` has zeros for one more protocol's length.
        # The last axis of the collision table has the offsets -L to L, for the longest length L.
        longest_protocol = windows.collide.shape[2] // 2
        self.to_go = np.zeros((windows.view.hyperperiod + longest_protocol + 1) * self.states)

        # An edge that leaves in slot t arrives at the index `t * states + _arrival` of `to_go`.
        self._arrival = automaton.slots * self.states + automaton.target
        # The edges are sorted by source; those of state s begin at `_first_edge[s]`.
        self._first_edge = np.searchsorted(automaton.source, np.arange(self.states + 1)).tolist()

    def solve(
        self, multipliers: FloatArray, allowed: Flags, temperature: float = 1.0
    ) -> FloatArray:
        """Fill `to_go`; return how often a longest path starts in each window, (W,).

        `multipliers` (W,) are those of this group, and `allowed` (A, H) are the permitted starts.
        `temperature` is that of the softmax which shares a start among alternatives of one kind.
        """
        window = self.windows.window  # (A, H): the window in which each possible start lies.

        # A start earns its window's multiplier. One that is not allowed gets a negative reward, so
        # that no longest path makes it.
        forbidden_reward = -1.0 - multipliers.max()
        reward = np.where(allowed, multipliers[window], forbidden_reward)  # (A, H)

        # A kind earns the best reward of its alternatives, and a move the sum over its kinds.
        kinds_of_move = self.automaton.moves  # (moves, K): 1 for the kinds that a move starts.
        kind_reward = np.stack(
            [reward[alternatives].max(axis=0) for alternatives in self._alternatives_of_kind]
        )  # (K, H)
        move_reward = kind_reward.T @ kinds_of_move.T  # (H, moves)

        # Find a longest path, and list the slot and the kind of each of its starts.
        self._fill_to_go(move_reward)
        slot, kind = np.nonzero(kinds_of_move[self._best_moves(move_reward)])

        # Several alternatives of that kind may compete for a start. Share it by a softmax, since
        # giving it all to the best would make the multipliers of equivalent demands oscillate.
        competes = (self.kind[:, None] == kind) & allowed[:, slot]  # (A, starts)
        below_best = reward[:, slot] - kind_reward[kind, slot]
        weight = np.exp(np.where(competes, below_best, -np.inf) / temperature)
        weight /= np.maximum(1.0, weight.sum(axis=0))  # The sum is below 1 only if none competes.

        by_window = np.bincount(window[:, slot].ravel(), weight.ravel(), len(multipliers))
        return by_window.astype(np.float64)

    def _fill_to_go(self, move_reward: FloatArray) -> None:
        """Fill `to_go` from the last slot back, given the reward of each move, (H, moves).

        to_go[t, s] is the maximum, over the edges e that leave the state s, of

            move_reward[t, move[e]] + to_go[t + slots[e], target[e]].
        """
        to_go, states, arrival = self.to_go, self.states, self._arrival
        source, move = self.automaton.source, self.automaton.move

        to_go[:] = 0.0
        for slot in range(len(move_reward) - 1, -1, -1):
            from_now = to_go[slot * states :]
            np.maximum.at(from_now, source, from_now[arrival] + move_reward[slot][move])

    def _best_moves(self, move_reward: FloatArray) -> IntArray:
        """Return the move of a longest path in each slot, (H,); move 0 starts nothing."""
        automaton, to_go, states, arrival = self.automaton, self.to_go, self.states, self._arrival
        move = automaton.move
        slots = len(move_reward)

        moves = np.zeros(slots, np.int64)
        slot = state = 0
        while slot < slots:
            edges = slice(self._first_edge[state], self._first_edge[state + 1])
            value_on_arrival = to_go[slot * states :][arrival[edges]]
            reward = move_reward[slot][move[edges]]
            values = value_on_arrival + reward
            edge = edges.start + values.argmax()
            moves[slot] = move[edge]
            slot += automaton.slots.item(edge)
            state = automaton.target.item(edge)
        return moves
