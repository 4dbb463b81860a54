// The fields of a form, found by the paths that answers and errors use for them.
import { createContext } from "./vendor/htm-preact.js";

/** The visible fields, by label, of the form that asked the question on the page. */
export const FormFields = createContext({});

/** Whether a field is the goal or a limit of a study. */
export const decides = (field) => field.path.startsWith("choose");

const isHidden = (unless, shown) =>
  Object.entries(unless).some(([label, hiding]) => !shown[label]?.some((value) => !hiding.includes(value)));

/** Return the values of the fields that apply to at least one case. */
export function visible(fields, values) {
  const shown = {};
  for (const [label, field] of Object.entries(fields))
    if (!isHidden(field.unless, shown)) shown[label] = values[label] ?? [field.value];
  return shown;
}

export const visibleFields = (fields, values) =>
  Object.fromEntries(Object.keys(visible(fields, values)).map((label) => [label, fields[label]]));

/** Return the choices of a field that apply, given the values that are `shown`. */
export const offered = (field, shown) =>
  Object.keys(field.choices).filter((choice) => !isHidden(field.choices_unless[choice] ?? {}, shown));

const bare = (text) => text.replace(/["'\s]/g, "");

/** Return the `label` of the field for a path, and the `text` that gives it a value, if one does. */
export function fieldAt(fields, path, value) {
  const hasPath = (field) => !decides(field) && [field.path, ...field.aliases].includes(path);
  const [label, field] = Object.entries(fields).find(([, each]) => hasPath(each)) ?? [];
  if (!field || value === undefined) return { label };

  const choices = Object.entries(field.choices);
  if (!choices.length) return { label, text: value === "null" ? "" : value };
  // `null` keeps the example's value, whatever that is.
  const [text] = choices.find(([, each]) => each !== null && bare(JSON.stringify(each)) === bare(value)) ?? [];
  return { label, text };
}

/** Return a setting such as `a.b = 1`, or a path, in the form's words; null if the form cannot set it. */
export function inFormWords(fields, setting) {
  const [, path, value] = /^([^\s:=]+)(?:(?:\s*[:=]\s*|\s+)(.+))?$/s.exec(setting) ?? [];
  const { label, text } = fieldAt(fields, path, value);
  if (!label) return null;
  if (text) return `${label}: ${text}`;
  if (value === undefined) return label;
  // The scales of a quantised format add a little to its bytes.
  const [choice] = Object.entries(fields[label].alias_values).find(([, number]) => Math.abs(value / number - 1) < 0.01) ?? [];
  return choice ? `${label}: ${choice}` : null;
}
