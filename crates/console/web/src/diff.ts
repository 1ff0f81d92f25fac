// Compares two texts line by line.

export interface Line {
  kind: "same" | "added" | "removed";
  text: string;
}

/** Beyond this product of the changed parts' lengths, they are shown as removed and added whole. */
const MAX_CELLS = 4_000_000;

export function diff(before: string[], after: string[]): Line[] {
  let [start, end] = [0, 0];
  const shorter = Math.min(before.length, after.length);
  while (start < shorter && before[start] === after[start]) start++;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end++;
  const middle = changes(before.slice(start, before.length - end), after.slice(start, after.length - end));
  return [...lines("same", after.slice(0, start)), ...middle, ...lines("same", after.slice(after.length - end))];
}

function lines(kind: Line["kind"], texts: string[]): Line[] {
  return texts.map((text) => ({ kind, text }));
}

/** Follows a longest common subsequence. */
function changes(before: string[], after: string[]): Line[] {
  if (before.length * after.length > MAX_CELLS) return [...lines("removed", before), ...lines("added", after)];
  const width = after.length + 1;
  const common = new Uint32Array((before.length + 1) * width);
  const at = (row: number, column: number) => common[row * width + column] ?? 0;
  for (let row = before.length - 1; row >= 0; row--) {
    for (let column = after.length - 1; column >= 0; column--) {
      common[row * width + column] =
        before[row] === after[column] ? at(row + 1, column + 1) + 1 : Math.max(at(row + 1, column), at(row, column + 1));
    }
  }
  const result: Line[] = [];
  let [row, column] = [0, 0];
  while (row < before.length && column < after.length) {
    const kind = before[row] === after[column] ? "same" : at(row + 1, column) >= at(row, column + 1) ? "removed" : "added";
    result.push({ kind, text: (kind === "added" ? after[column] : before[row]) ?? "" });
    if (kind !== "added") row++;
    if (kind !== "removed") column++;
  }
  return [...result, ...lines("removed", before.slice(row)), ...lines("added", after.slice(column))];
}
