/** In which order the seeds of a mutant's budget are played. It decides how soon the verdict is there, never what it is. */

export interface Budget {
  readonly from: number;
  readonly seeds: number;
}

/**
 * Each seed of the budget once: the one that found this mutant the last time, then those that have found most others. Seeds
 * differ much in how many faults they draw. `found`: the seed by the mutant's name.
 */
export function seedsToTry(name: string, { from, seeds }: Budget, found: Readonly<Record<string, number>>): number[] {
  const finds = Object.values(found);
  const merit = (seed: number): number =>
    seed === found[name] ? finds.length : finds.filter((other) => other === seed).length;
  return Array.from({ length: seeds }, (_, i) => from + i).sort((a, b) => merit(b) - merit(a));
}
