"""Applies every suggestion in the output of `solve` and `explain`, as a user would.

A problem's test maps the pattern of each kind of suggestion to a function that follows it and
asserts the stated effect. A sentence that reads like advice and matches no pattern fails the test.
"""

import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import planner as pl
from planner.api.answer import answer_of, closing_rows

ADVICE = re.compile(
    r"--set|--vary|--method|-m \w"
    r"|\b(may|might|could|would|should|try|helps?|saves?|fits (at|with|on|if))\b"
    r"|(^|[:;,] |\bor )(use|set|add|raise|raising|lower|allow|give|remove|choose|increase|reduce) ",
    re.IGNORECASE,
)
_SENTENCE = re.compile(r"\S.*?(?:\.(?= |$)|$)")


class Question:
    """An instance's data and its result. The keywords are those of `solve`."""

    def __init__(self, data: Mapping[str, Any], *overrides: str, **keywords: Any) -> None:
        self.data = data
        self.overrides = overrides
        self.keywords = keywords
        self.result = pl.solve(data, overrides=overrides, **keywords)

    def changed(self, *overrides: str, **keywords: Any) -> pl.Result:
        """Solve with further `path=value` settings, which must be accepted and give a plan."""
        result = pl.solve(
            self.data, overrides=[*self.overrides, *overrides], **self.keywords | keywords
        )
        assert result.status in ("optimal", "feasible"), result.headline
        return result

    def improved(self, *overrides: str, **keywords: Any) -> pl.Result:
        """Solve as `changed` does, and assert that the main figure is better."""
        result = self.changed(*overrides, **keywords)
        if self.result.performance is None:
            return result

        before, after = self.result.performance.figure, result.performance.figure
        assert after.name == before.name
        gain = before.value - after.value if before.sense == "min" else after.value - before.value
        assert gain > 1e-4 * abs(before.value), f"{before.label}: {before.value} to {after.value}"
        return result


Rule = Callable[[Question, re.Match[str]], object]


def no_advice(question: Question, match: re.Match[str]) -> None:
    """The rule for an assumption or a fact that only reads like advice."""


def settings_in(text: str) -> list[str]:
    """Return the value of each `--set` in a text, as a shell passes it on."""
    words = re.findall(r"""--set ((?:'[^']*'|"[^"]*"|[^\s`'"])+)""", text)
    return [shlex.split(word)[0] for word in words]


def messages_of(result: pl.Result) -> list[str]:
    """Return each text of the answer and the explanation once, unwrapped."""
    answer = answer_of(result)
    explanation = pl.explain(result)
    fixes = [*answer.fixes, answer.faster] if answer.faster else answer.fixes
    texts = [
        answer.headline,
        *(" | ".join(row) for row in answer.comparison.rows),
        answer.comparison.note,
        answer.plan.note,
        *(text for _, text in closing_rows(answer)),
        *(warning.message for warning in explanation.warnings),
        *(reason.message for reason in explanation.reasons),
        *(f"{fix.label}: {fix.usage}" for fix in fixes),
    ]
    return list(dict.fromkeys(" ".join(text.split()) for text in texts if text))


def apply_suggestions(question: Question, rules: Mapping[str, Rule]) -> list[str]:
    """Call each rule on every match of its pattern; return the suggestions that were followed."""
    followed = []
    for message in messages_of(question.result):
        matches = [match for pattern in rules for match in re.finditer(pattern, message)]
        untested = list(_untested_advice(message, matches))
        assert not untested, f"No rule follows this advice: {untested}"

        for match in matches:
            rule = rules[match.re.pattern]
            try:
                rule(question, match)
            except Exception as error:
                error.add_note(f"While following {match[0]!r} in: {message}")
                raise
            if rule is not no_advice:
                followed.append(match[0])
    return followed


def _untested_advice(message: str, matches: list[re.Match[str]]) -> Iterator[str]:
    """Yield the sentences that have a word of advice outside all matches."""
    for sentence in _SENTENCE.finditer(message):
        cue_ends = [sentence.start() + cue.end() for cue in ADVICE.finditer(sentence[0])]
        for end in cue_ends:
            if not any(match.start() < end <= match.end() for match in matches):
                yield sentence[0]
                break
