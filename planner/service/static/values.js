// Several values in one text field: `4, 8, 16`, `1; 2 GB` or `1 to 64 GB factor 2`.
const RANGE = /^([-+.\d][^,]*?)\s+to\s+([^,]+?)(?:,?\s+(step|factor|points)\s+(.+))?$/;
export const AMOUNT = /^(\d+\.?\d*)((?:e[-+]?\d+)?\D*)$/i;
const NUMBER_WITH_COMMAS = /^(\d+,\d+|\d{1,3}(,\d{3})+(\.\d+)?)\D*$/;
const NUMBER_WITH_SPACES = /^\d{1,3}(\s\d{3})+(\.\d+)?\D*$/;

/** Return the values of a list. `1,024` and `0,5 s` stay whole, so that the server asks what they mean. */
export function valuesOf(text) {
  const list = text.trim().replace(/[\s,;]+$/, "");
  // Spaces separate values only where nothing else does; otherwise they stand between thousands.
  const separator = /;|,\s/.test(list) ? /\s*;\s*|\s*,\s+/ : /(?<=\d)\s+(?=\d)(?!0\d)/;
  const parts = list.split(separator).map(withoutDigitGroups);
  if (parts.some((part) => NUMBER_WITH_COMMAS.test(part))) return parts;
  return withUnits(parts.join()).split(/\s*,\s*/);
}

const withoutDigitGroups = (value) => value.replace(/(?<=\d)\s(?=\d{3}(?!\d))/g, "");

/** Return an input error if a text such as `16 384` could be one number or several. */
export function ambiguityOf(text) {
  const [typed, values] = [text.trim(), valuesOf(text)];
  if (values.length === 1 || !NUMBER_WITH_SPACES.test(typed)) return null;
  const fix = `Write \`${withoutDigitGroups(typed)}\` or \`${values.join(", ")}\`.`;
  return { message: `\`${typed}\` could be one value or several`, fix };
}

/** Return a range as a study has it, if the text is one. */
export function rangeOf(text) {
  const [, from, to, kind = "points", size = "5"] = RANGE.exec(withUnits(text).trim()) ?? [];
  const isCount = /^\d+\s+to\s+\d+$/.test(text.trim());
  return from && { from, to, ...(!isCount && { [kind]: size }) };
}

/** Return `1, 2, 4 GB` or `1 to 4 GB` with the unit behind each number, as people mean it. */
function withUnits(values) {
  const parts = values.trim().split(/(\s*,\s*|\s+(?:to|step|factor|points)\s+)/);
  const isAmount = (at) => at % 2 === 0 && !/factor|points/.test(parts[at - 1]);
  const units = parts.map((part, at) => (isAmount(at) ? AMOUNT.exec(part)?.[2] : ""));
  if (units.includes(undefined) || new Set(units.filter(Boolean)).size !== 1 || /\d/.test(units))
    return values;
  return parts
    .map((part, at) => (isAmount(at) && !units[at] ? part + units.find(Boolean) : part))
    .join("");
}
