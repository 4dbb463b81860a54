"""An exact replay of concurrent jobs under max-min fair sharing, which imports no planner code.

A job is a list of phases, and a phase a list of subflows (links, size, fair shares).
"""

from collections import Counter


def fair_speeds(subflows, rate):
    """Return the speed of each subflow by progressive filling; `rate` maps a link to its rate."""
    speeds = {}
    free = {link: rate(link) for links, _, _ in subflows for link in links}
    while len(speeds) < len(subflows):
        unfixed = [index for index in range(len(subflows)) if index not in speeds]
        users = Counter()
        for index in unfixed:
            users.update(dict.fromkeys(subflows[index][0], subflows[index][2]))

        bottleneck = min(users, key=lambda link: free[link] / users[link])
        share = free[bottleneck] / users[bottleneck]
        for index in unfixed:
            links, _, weight = subflows[index]
            if bottleneck in links:
                speeds[index] = share * weight
                for link in links:
                    free[link] -= speeds[index]
    return [speeds[index] for index in range(len(subflows))]


def job_ends(jobs, rate):
    """Return the time at which each job's last phase ends."""
    waiting = [[[each for each in phase if each[0]] for phase in job] for job in jobs]
    running = [[] for _ in jobs]
    ends = [0.0] * len(jobs)
    now = 0.0
    while True:
        for job in range(len(jobs)):
            while not running[job] and waiting[job]:
                running[job] = waiting[job].pop(0)
        active = [(job, each) for job in range(len(jobs)) for each in running[job]]
        if not active:
            return ends

        speeds = fair_speeds([each for _, each in active], rate)
        step = min(each[1] / speed for (_, each), speed in zip(active, speeds, strict=True))
        now += step
        running = [[] for _ in jobs]
        for (job, (links, size, weight)), speed in zip(active, speeds, strict=True):
            ends[job] = now
            if size > speed * step * (1 + 1e-9):
                running[job].append((links, size - speed * step, weight))
