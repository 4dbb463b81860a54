"""The field `constraints` on a fabric, whose rules become part of the view.

There are three kinds of rule:

- *Headroom* limits a link's `utilisation`. The link is *paced*: it offers only that share of its
  rate, so every plan meets the rule, and is timed at the lower rate.
- *Avoidance* allows some flows no `traffic` through some switches, or over some links. These links
  are *barred* for those flows, which must therefore not be hashed.
- A *cap* limits the `traffic` of one link, over all steps and repeats.

`quantities` declares what can be limited, also on a graph. `switches` has a fabric's labels,
`links` and `passages` its cells and values, `ruled_view` its view, and `cuts` its lower bounds.
"""
