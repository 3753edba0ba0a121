/** Usage errors, endpoint handling and `config print`. */
import { describe, expect, test } from 'vitest';
import { fakeNode, json, problem, runAgainst, runInProcess } from './fake-node.ts';
import { runCli } from './run-cli.ts';

const HELP = " (see 'quorate --help')\n";

/** Keeps a regression from reaching a real cluster on the default ports. */
const NOWHERE = ['--endpoints', 'http://127.0.0.1:1'];

describe('usage errors exit with 2 and one line', () => {
  test.each<[string[], string]>([
    [[], `quorate: missing command${HELP}`],
    [['frobnicate'], `quorate: unknown command "frobnicate"${HELP}`],
    [['put', 'k', 'v', '--colour', 'red'], `quorate: unknown flag "--colour" of put${HELP}`],
    [['put'], `quorate: Not enough non-option arguments: got 0, need at least 1${HELP}`],
    [
      ['put', 'k', 'v', '--ttl', '5'],
      `quorate: --ttl: invalid duration "5"; add a unit: 5s for seconds, or 5ms for milliseconds${HELP}`,
    ],
    [
      ['put', 'k', 'v', '--if-match', '1', '--if-none-match', '*'],
      `quorate: --if-match and --if-none-match are mutually exclusive${HELP}`,
    ],
    [['get', 'a', 'b'], `quorate: Unknown argument: b${HELP}`],
    [['get', 'a!', '--enc', 'b64url'], `quorate: --enc b64url: "a!" is not base64url${HELP}`],
    [
      ['get', 'k', '--endpoints', 'ftp://x'],
      `quorate: --endpoints: invalid URL "ftp://x" (example: http://127.0.0.1:7001)${HELP}`,
    ],
    [
      ['reshard'],
      `quorate: --shards, --replicas or a subcommand is required: status, receipts, cleanup, pause, resume, speed, cancel or undo${HELP}`,
    ],
    [['reshard', '--shards', '0'], `quorate: --shards: must be an integer from 1 to 1024, not "0"${HELP}`],
    [['reshard', '--shards', '1025'], `quorate: --shards: must be an integer from 1 to 1024, not "1025"${HELP}`],
    [
      ['reshard', '--shards', '4', '--replicas', '8'],
      `quorate: --replicas: must be an integer from 2 to 7, not "8"${HELP}`,
    ],
    [['restore', 'x', '--no-prefix'], `quorate: unknown flag "--no-prefix" of restore${HELP}`],
    [['put', 'k', 'v', '--no-ttl', ...NOWHERE], `quorate: unknown flag "--no-ttl" of put${HELP}`],
    // yargs would read these as false.
    ...['--dry-run=1', '--dry-run=yes', '--dry-run=', '--dryRun=TRUE'].map((flag): [string[], string] => {
      const [name, value] = flag.split('=');
      const why = `${name}: must be true or false, not "${value}"`;
      return [['reshard', '--shards', '4', flag, ...NOWHERE], `quorate: ${why}${HELP}`];
    }),
    [['reshard', 'cancel', '--dry-run', ...NOWHERE], `quorate: unknown flag "--dry-run" of reshard cancel${HELP}`],
    [['reshard', 'pause', '--watch', ...NOWHERE], `quorate: unknown flag "--watch" of reshard pause${HELP}`],
    [['verify', 'status', '--watch', ...NOWHERE], `quorate: unknown flag "--watch" of verify status${HELP}`],
    [['move', '--to', 's2'], `quorate: Missing required argument: slots${HELP}`],
    [['nodes'], `quorate: missing subcommand: list, add, drain, scale-down, replace or ok-to-stop${HELP}`],
    [['nodes', 'add'], `quorate: Not enough non-option arguments: got 0, need at least 1${HELP}`],
    [['nodes', 'add', 'n4'], `quorate: peer: must be host:port, not "n4"${HELP}`],
    [['nodes', 'drain', 'n4', 'n5'], `quorate: Unknown argument: n5${HELP}`],
    [['shards'], `quorate: missing subcommand: members or transfer-leader${HELP}`],
    [
      ['shards', 'transfer-leader', 'foo', '--to', 'n1', ...NOWHERE],
      `quorate: shard: must be an ID such as s1, not "foo"${HELP}`,
    ],
    [['shards', 'transfer-leader', 's1'], `quorate: Missing required argument: to${HELP}`],
    [['shards', 'members', 's1', '--add', 'n4,n4'], `quorate: --add: n4 is listed twice${HELP}`],
    [['shards', 'members', 's1', '--add', 'n4', '--remove', 'n4'], `quorate: --remove: n4 is listed twice${HELP}`],
    [
      ['shards', 'members', 's1', '--add', 'n4,'],
      `quorate: --add: must be a comma-separated list of names, not "n4,"${HELP}`,
    ],
    [
      ['settings', 'rebuild-after'],
      'quorate: settings: must be rebuild-after=DURATION|off, verify-every=DURATION|off, audit-writes=PREFIX,...|off, ' +
        `auto-split=SIZE|off or auto-replace=on|off, not "rebuild-after"${HELP}`,
    ],
    [
      ['settings', 'colour=red'],
      'quorate: settings: must be rebuild-after=DURATION|off, verify-every=DURATION|off, audit-writes=PREFIX,...|off, ' +
        `auto-split=SIZE|off or auto-replace=on|off, not "colour=red"${HELP}`,
    ],
    [
      ['settings', 'rebuild-after=soon'],
      `quorate: rebuild-after: invalid duration "soon" (examples: 50ms, 8s, 5m, 2h, 30d)${HELP}`,
    ],
    [['dev', '--nodes', '1'], `quorate: --nodes: a cluster needs at least two nodes${HELP}`],
    [['dev', '--shards', '1025'], `quorate: --shards: must be an integer from 1 to 1024, not "1025"${HELP}`],
    [['dev', '--nodes', '8', '--replicas', '8'], `quorate: --replicas: must be an integer from 2 to 7, not "8"${HELP}`],
    [['dev', '--nodes', '2', '--replicas', '3'], `quorate: --replicas: 3 exceeds the number of nodes (2)${HELP}`],
  ])('%j', { tags: 'slow' }, async (args, err) => {
    // `dev` creates files in its working directory.
    const run = args[0] === 'dev' ? runCli : runInProcess;
    expect(await run(args)).toMatchObject({ exit: 2, out: '', err });
  });

  test('unknown output format', async () => {
    const { exit, err } = await runInProcess(['status', '-o', 'xml']);
    expect([exit, err.split('\n')]).toEqual([
      2,
      [expect.stringMatching(/"xml", Choices: "table", "json", "yaml"/), ''],
    ]);
  });
});

test.each<[string, string, string[]]>([
  ['invalid_key', 'the key is empty; a key is 1 to 1,024 bytes', ['put', 'k', 'x']],
  ['key_too_large', 'the key is longer than 1024 bytes', ['get', 'k']],
  ['invalid_argument', 'max_staleness requires consistency=stale', ['get', 'k', '--max-staleness', '1s']],
  ['invalid_body', 'slots: slots look like "0-99,200"', ['move', '--slots', 'abc', '--to', 's2']],
])('treats %s from the server as a usage error', async (code, detail, args) => {
  const { exit, out, err } = await runAgainst(() => problem(400, code, detail), args);
  const line = detail.replace(/^max_staleness/, '--max-staleness').replace(/^slots/, '--slots');
  expect({ exit, out, err }).toEqual({ exit: 2, out: '', err: `quorate: ${line}${HELP}` });
});

test('exits with 1 and a hint when no node is reachable', async () => {
  const gone = await fakeNode(() => json(200, {}));
  await gone.close();
  const { exit, out, err } = await runInProcess(['get', 'k', '--endpoints', gone.url, '--timeout', '300ms']);
  expect([exit, out]).toEqual([1, '']);
  expect(err).toMatch(
    /^quorate: request to http:\S+ failed: .*ECONNREFUSED.*; check --endpoints, or start a cluster with 'quorate dev'\n$/,
  );
});

test('takes the last value of a repeated global option', async () => {
  const args = ['locate', 'k', '--cluster-id', 'a', '--cluster-id', 'b'];
  const { requests } = await runAgainst(() => problem(400, 'invalid_key', 'rejected'), args);
  expect(requests.at(-1)?.headers['x-quorate-cluster']).toBe('b');
});

test('skips an unreachable endpoint', async () => {
  const gone = await fakeNode(() => json(200, {}));
  await gone.close();
  const node = await fakeNode(() => json(200, { slot: 1, shard: 's1', leader: 'n1', members: ['n1', 'n2'], epoch: 3 }));
  try {
    const { exit, out } = await runInProcess(['locate', 'k', '--endpoints', `${gone.url},${node.url}`]);
    expect([exit, out]).toEqual([0, 'k  slot 1  shard s1  leader n1  members n1, n2  epoch 3\n']);
  } finally {
    await node.close();
  }
});

describe('config print', () => {
  const settings = ['--id', 'n1', '--data-dir', '/d'];

  test('names the source of each value', async () => {
    const { exit, out } = await runInProcess(['config', 'print', ...settings], {
      env: { QUORATE_RAFT_HEARTBEAT_MS: '50' },
    });
    expect(exit).toBe(0);
    const rows = out.split('\n').map((line) => line.split(/ {2,}/));
    expect(rows).toContainEqual(['id', 'n1', 'flag --id']);
    expect(rows).toContainEqual(['raft.heartbeat_ms', '50', 'environment QUORATE_RAFT_HEARTBEAT_MS']);
    expect(rows).toContainEqual(['log.level', 'info', 'default']);
  });

  test('prints JSON', async () => {
    const { out } = await runInProcess(['config', 'print', ...settings, '-o', 'json']);
    expect(JSON.parse(out)).toContainEqual({ path: 'data_dir', value: '/d', source: 'flag', origin: '--data-dir' });
  });

  test('exits with 1 on invalid configuration, as does node', { tags: 'slow' }, async () => {
    const wrong = [...settings, '--raft-heartbeat-ms', '600'];
    const line = 'quorate: raft.heartbeat_ms: must be less than election_timeout_ms / 2\n';
    expect(await runInProcess(['config', 'print', ...wrong])).toMatchObject({ exit: 1, out: '', err: line });
    expect(await runInProcess(['node', ...wrong])).toMatchObject({ exit: 1, out: '', err: line });
  });
});
