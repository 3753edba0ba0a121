/** Keeps the README short and true, and the first `npm install` free of warnings. */
import { satisfies } from 'semver';
import { expect, it } from 'vitest';
import root from '../../package.json' with { type: 'json' };
import { readRepositoryFile } from '../support/repository.ts';
import { walkIn } from '../support/walks.ts';

const README = readRepositoryFile('README.md');

it('has at most 900 words outside code', () => {
  expect(README.replaceAll(/```.*?```/gs, '').match(/\S+/g)!.length).toBeLessThanOrEqual(900);
});

it('has commands only at its start and in the three walks, which slow tests run', () => {
  const walks = ['Use the HTTP API', 'Reshard under load', 'Break it'];
  expect(walkIn('README.md', '# Quorate').map(({ commands }) => commands)).toEqual([
    'npm install && npm start\nnpm install && npm test',
    ...walks.flatMap((walk) => walkIn('README.md', `### ${walk}`)).map(({ commands }) => commands),
  ]);
});

it('takes its figures from the benchmarks page', () => {
  const pairs = README.match(/\| [\d.,]+(\/s| s) \| [\d.,]+(\/s| s) \|/g) ?? [];
  expect(pairs).not.toEqual([]);
  const benchmarks = readRepositoryFile('docs/operators/benchmarks.md');
  expect(pairs.filter((pair) => !benchmarks.includes(pair))).toEqual([]);
});

// npm prints EBADENGINE for each such entry.
it('locks no package that demands a newer Node.js than the oldest supported one', () => {
  const oldest = `${root.engines.node.replace('>=', '')}.0`;
  const packages: Record<string, { engines?: { node?: string }; optional?: boolean }> = JSON.parse(
    readRepositoryFile('package-lock.json'),
  ).packages;
  const demanding = Object.entries(packages).filter(
    ([, { engines, optional }]) => !optional && !satisfies(oldest, engines?.node ?? '*'),
  );
  expect(demanding.map(([path]) => path)).toEqual([]);
});
