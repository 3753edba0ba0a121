/** Compares two measurements on a noisy machine. */

const ROUNDS = 5;

/** Alternates the two sides of a comparison. Prints the round with the median ratio, after one round of warm-up. */
export async function compare(name: string, measure: () => Promise<[number, number]>): Promise<void> {
  await measure();
  const rounds: [number, number][] = [];
  while (rounds.length < ROUNDS) rounds.push(await measure());
  rounds.sort(([a, b], [c, d]) => a / b - c / d);
  const ratios = rounds.map(([a, b]) => (a / b).toFixed(2));
  const median = ROUNDS >> 1;
  const figures = rounds[median]!.map((figure) => Number(figure.toPrecision(3))).join(' / ');
  console.log(`${name.padEnd(54)}${figures.padStart(16)} = ${ratios[median]} (${ratios[0]} to ${ratios.at(-1)})`);
}
