/** Tests command-line parsing and usage errors. */
import { describe, expect, it } from 'vitest';
import { type ChaosOptions, commandOf, parseArguments } from './arguments.js';

const parse = (line: string) => parseArguments(line.split(' ').filter(Boolean), () => '42');

function optionsOf(line: string): ChaosOptions {
  const parsed = parse(line);
  if (parsed.kind !== 'run') throw new Error(`${line}: ${JSON.stringify(parsed)}`);
  return parsed.options;
}
const namesOf = (line: string): string[] => optionsOf(line).nemeses.map(({ name }) => name);

describe('parseArguments', () => {
  it('parses a typical command line', () => {
    const options = optionsOf('--time 5m --nemesis kill,partition,reshard --seed 7');
    expect(options).toMatchObject({ timeMs: 300_000, seed: '7', nodes: 3, shards: 2, replicas: 3, reshard: true });
    expect(options.nemeses.map(({ name }) => name)).toEqual([
      'kill:one',
      'kill:several',
      'kill:all',
      'partition:isolate',
      'partition:one-way',
      'partition:halves',
      'partition:ring',
      'partition:bridge',
    ]);
  });

  it.each([
    '',
    '--nemesis none --workload bank,list --limit 60s --time 1500ms',
    '--nemesis kill:one,reshard --nodes 5 --replicas 5 --shards 3 --network proxy --seed 7',
    '--nemesis all,kill',
    '--endpoints http://127.0.0.1:1,http://127.0.0.1:2/ --seed x',
    '--endpoints http://127.0.0.1:1 --nemesis members',
  ])('round-trips through the rerun command: %s', (line) => {
    const options = optionsOf(line);
    const again = commandOf(options);
    expect(again).toMatch(/^npm run chaos -- /);
    expect(optionsOf(again.slice('npm run chaos -- '.length))).toEqual(options);
  });

  it('defaults to all nemeses, all workloads and a random seed', () => {
    const options = optionsOf('');
    expect(options).toMatchObject({ seed: '42', reshard: true, members: true, timeMs: 60_000, limitMs: 10_000 });
    expect(options.workloads.map(({ name }) => name)).toEqual([
      'register',
      'append',
      'counter',
      'list',
      'bank',
      'txn',
      'watch',
      'locks',
    ]);
    expect(namesOf('').length).toBeGreaterThan(15);
  });

  it('accepts variants and removes duplicates', () => {
    expect(namesOf('--nemesis partition:ring,kill:all,kill:all')).toEqual(['partition:ring', 'kill:all']);
    expect(optionsOf('--nemesis none')).toMatchObject({ nemeses: [], reshard: false, members: false });
    expect(optionsOf('--nemesis members')).toMatchObject({ nemeses: [], reshard: false, members: true });
  });

  it('enables only API-driven nemeses for an external cluster', () => {
    const options = optionsOf('--endpoints http://127.0.0.1:7001/,http://127.0.0.1:7002');
    expect(options).toMatchObject({ nemeses: [], reshard: true, members: false });
    expect(options.endpoints).toEqual(['http://127.0.0.1:7001', 'http://127.0.0.1:7002']);
    const leaders = optionsOf('--endpoints http://127.0.0.1:7001 --nemesis members');
    expect(leaders).toMatchObject({ nemeses: [], reshard: false, members: true });
  });

  it.each([
    ['--time 5', '--time 5: must be a duration like 30s, 5m or 1h'],
    ['--time 10ms', '--time 10ms: must be from 1s to 24h'],
    ['--time 25h', '--time 25h: must be from 1s to 24h'],
    ['--nemesis earthquake', '--nemesis earthquake: unknown name; choose from kill, stop, '],
    ['--nemesis kill:twice', '--nemesis kill:twice: unknown name'],
    ['--nemesis none,kill', '--nemesis: none cannot be combined with other names'],
    ['--nemesis ,', '--nemesis: empty list'],
    ['--workload chess', '--workload chess: unknown name; choose from register, append, '],
    ['--nodes 2', '--nodes 2: must be a whole number from 3 to 9'],
    ['--nodes three', '--nodes three: must be a whole number from 3 to 9'],
    ['--shards 0', '--shards 0: must be a whole number from 1 to 16'],
    ['--replicas 5', '--replicas 5: there are only 3 nodes'],
    ['--network pigeons', '--network pigeons: must be auto, proxy or namespaces'],
    ['--seed 7;rm', '--seed 7;rm: must be 1 to 40 letters, digits, - or _'],
    ['--limit 0s', '--limit 0s: must be a duration'],
    ['--endpoints localhost:7001', '--endpoints localhost:7001: must look like http://127.0.0.1:7001'],
    ['--endpoints http://127.0.0.1:7001 --nemesis kill', "--nemesis kill: needs the cluster's processes"],
    ['--endpoints http://127.0.0.1:7001 --nemesis all', 'use only reshard, members (or none)'],
    ['--endpoints http://127.0.0.1:7001 --nodes 5', '--nodes: excludes --endpoints'],
    ['--frobnicate', "Unknown option '--frobnicate'"],
    ['surprise', "Unexpected argument 'surprise'"],
    ['--time', "Option '--time <value>' argument missing"],
  ])('rejects %s', (line, message) => {
    const parsed = parse(line);
    expect(parsed.kind).toBe('invalid');
    expect(parsed.kind === 'invalid' && parsed.message).toContain(message);
    expect(parsed.kind === 'invalid' && parsed.message).not.toContain('\n');
  });
});
