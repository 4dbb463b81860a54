"""A brute force that reads the fields of a project period by period."""

import math


def placements(data, activity, horizon):
    """Yield start, end and demand of every way to run an activity within a horizon."""
    for mode in activity.get("modes", [activity]):
        demand = activity["demand"] | mode["demand"]
        off = {
            time + shift
            for resource in data["resources"]
            for each in (resource.get("breaks", []) if demand.get(resource["name"]) else [])
            for time in range(each["from"], each["to"])
            for shift in range(0, 200, each.get("every", 200))
        }
        for start in range(horizon + 1):
            work = [time for time in range(start, 200) if time not in off][: mode["duration"]]
            end = work[-1] + 1 if work else start
            is_whole = activity.get("pauses", True) or end - start == len(work)
            is_inside = activity.get("earliest_start", 0) <= start
            is_inside &= end <= min(horizon, activity.get("latest_end", horizon))
            if is_inside and is_whole and not (work and start in off):
                yield start, end, demand


def keeps(data, placed):
    for each in data["activities"]:
        for later in each["successors"]:
            if later in placed and placed[later][0] < placed[each["name"]][1]:
                return False
    for lag in (each for each in data["time_lags"] if each["to"] in placed):
        apart = placed[lag["to"]][0] - placed[lag["from"]][0]
        if not lag.get("min", apart) <= apart <= lag.get("max", apart):
            return False
    return all(
        each["capacity"]
        >= sum(
            demand.get(each["name"], 0)
            for start, end, demand in placed.values()
            if "renewable" in each or start <= time < end
        )
        for each in data["resources"]
        for time, _, _ in placed.values()
    )


def has_plan(data, horizon):
    ways = [(each["name"], list(placements(data, each, horizon))) for each in data["activities"]]

    def extend(placed):
        if len(placed) == len(ways):
            return True
        name, options = ways[len(placed)]
        return any(keeps(data, more := placed | {name: way}) and extend(more) for way in options)

    return extend({})


def least(data, horizon):
    """Return the least objective of all plans within a horizon; infinite if there is none."""
    activities = data["activities"]
    ways = [list(placements(data, each, horizon)) for each in activities]

    def value(placed):
        ends = [end for _, end, _ in placed.values()]
        if "objective" not in data:
            return max(ends)
        pairs = zip(activities, ends, strict=False)
        return sum(
            each.get("weight", 1) * max(0, end - each.get("due", end)) for each, end in pairs
        )

    def extend(placed, best):
        if len(placed) == len(ways):
            return value(placed)
        for way in ways[len(placed)]:
            more = placed | {activities[len(placed)]["name"]: way}
            if value(more) < best and keeps(data, more):
                best = extend(more, best)
        return best

    return extend({}, math.inf)
