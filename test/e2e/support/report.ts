/** Prints measurements as one JSON line on stderr if `QUORATE_E2E_FIGURES` is set. */
export function logMeasurement(what: string, figures: Readonly<Record<string, unknown>>): void {
  if (process.env['QUORATE_E2E_FIGURES'] !== undefined) process.stderr.write(`${what}: ${JSON.stringify(figures)}\n`);
}
