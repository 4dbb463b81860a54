"""Memoisation of functions of an instance, for as long as its view is alive."""

import functools
import weakref
from collections.abc import Callable

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View


def cached_per_view[ArgumentT: (FlowSplitting, View), ResultT](
    function: Callable[[ArgumentT], ResultT],
) -> Callable[[ArgumentT], ResultT]:
    """Memoise a function of an instance or of its view.

    Method selection, request validation and the methods themselves run the same checks. Views are
    immutable, so results are keyed by a weak reference to the view. A result must not refer to the
    view, which would then never be freed.
    """
    cache: weakref.WeakKeyDictionary[View, ResultT] = weakref.WeakKeyDictionary()

    @functools.wraps(function)
    def cached(argument: ArgumentT) -> ResultT:
        view = argument if isinstance(argument, View) else argument.view
        if view not in cache:
            cache[view] = function(argument)
        return cache[view]

    return cached
