// Reads the `name=value` lines that users type for headers and options.

export function parsePairs(text: string, firstLine = 1): [string, string][] {
  return text.split(/\r?\n/).flatMap((line, index): [string, string][] => {
    if (line.trim() === "") return [];
    const separator = line.indexOf("=");
    const name = line.slice(0, Math.max(separator, 0)).trim();
    if (name === "") throw new Error(`Line ${index + firstLine} is not of the form name=value.`);
    return [[name, line.slice(separator + 1).trim()]];
  });
}
