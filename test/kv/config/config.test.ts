/** Loading node configuration: precedence, defaults and error messages. */
import { writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import {
  MAX_CLUSTER_REPLICAS,
  MAX_CLUSTER_SHARDS,
  MAX_CLUSTER_TEXT_LENGTH,
} from '../../../src/kv/api/limits/cluster-limits.ts';
import { commonSettingsOf } from '../../../src/kv/config/common-settings.ts';
import { loadNodeConfig } from '../../../src/kv/config/config.ts';
import { environmentName } from '../../../src/kv/config/config-settings.ts';
import { autoWorkers } from '../../../src/kv/config/workers.ts';
import {
  decodeControllerCommand,
  encodeControllerCommand,
  MAX_REPLICAS,
  MAX_SHARDS,
} from '../../../src/shardctrl/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const directory = temporaryDirectory(afterAll);

let files = 0;
function fileOf(text: string): string {
  const name = join(directory, `${++files}.yaml`);
  writeFileSync(name, text);
  return name;
}

const EXAMPLE = `
id: n1
data_dir: /var/lib/quorate
listen: { http: "127.0.0.1:7001", peer: "127.0.0.1:7101" }
advertise: { http: "127.0.0.1:7001", peer: "127.0.0.1:7101" }   # default: listen
labels: { zone: a }
bootstrap:                       # a new cluster; ignored once data_dir holds one
  nodes: { n1: "127.0.0.1:7101", n2: "127.0.0.1:7102", n3: "127.0.0.1:7103" }
  shards: 2
  replicas: 3
join: []                         # instead of bootstrap: peer addresses of a running cluster
raft: { heartbeat_ms: 100, election_timeout_ms: 1000, snapshot_log_bytes: 67108864 }
limits: { value_bytes: 1048576, inflight_bytes: 67108864 }
`;

const load = (text: string, env: Record<string, string> = {}, flags: Record<string, string> = {}) =>
  loadNodeConfig({ file: fileOf(text), env, flags });

const errorOf = (text: string, env: Record<string, string> = {}, flags: Record<string, string> = {}): string => {
  const loaded = load(text, env, flags);
  return loaded.ok ? 'accepted' : loaded.error;
};

describe('paths', () => {
  const NODE = 'id: n1\njoin: [a:1]\n';

  test('expands ~ in every path, from the file, a variable or a flag', () => {
    const text = `${NODE}data_dir: ~/x\ntls: { cert_file: '~/{id}.crt', key_file: a~/k, ca_file: ./~/ca }`;
    expect(load(text, { QUORATE_AUTH_ROOT_TOKEN_FILE: '~/root' }, { 'auth.backup_token_file': '~/b' })).toMatchObject({
      config: {
        dataDir: join(homedir(), 'x'),
        tls: { cert_file: join(homedir(), 'n1.crt'), key_file: 'a~/k', ca_file: './~/ca' },
        auth: { rootTokenFile: join(homedir(), 'root'), backupTokenFile: join(homedir(), 'b') },
      },
    });
  });

  test('rejects ~ without a home directory', () => {
    onTestFinished(() => void vi.unstubAllEnvs());
    vi.stubEnv('HOME', 'relative').stubEnv('USERPROFILE', 'relative');
    expect(errorOf(`${NODE}data_dir: ~/x`)).toContain('HOME is not an absolute path');
  });

  test.each(['~ada/x', '$HOME/x', '$(HOME)/x', '%APPDATA%/x'])('rejects %s, which only a shell would expand', (path) =>
    expect(errorOf(`${NODE}data_dir: '${path}'`)).toContain(`data_dir: ${path} is not expanded`),
  );
});

test('lists the settings that should be equal on all nodes, and none that may differ', () => {
  const commonOf = (flags: Record<string, string>) => {
    const loaded = load(EXAMPLE, {}, flags);
    return loaded.ok ? commonSettingsOf(loaded.config) : {};
  };
  const usual = commonOf({});
  expect(commonOf({ memory: '1GiB', 'log.level': 'warn', labels: 'zone=b', 'limits.value_bytes': '1MiB' })).toEqual(
    usual,
  );
  const changes = { 'limits.value_bytes': '2097152', 'defaults.rebuild_after_ms': '0', 'cors.origins': '*' };
  expect(commonOf(changes)).toEqual({ ...usual, ...changes });
});

describe('valid configuration', () => {
  test('loads a file and applies defaults', () => {
    const loaded = load(EXAMPLE);
    expect(loaded).toMatchObject({
      ok: true,
      config: {
        id: 'n1',
        dataDir: '/var/lib/quorate',
        listen: { http: '127.0.0.1:7001', peer: '127.0.0.1:7101' },
        advertise: { http: '127.0.0.1:7001', peer: '127.0.0.1:7101' },
        labels: { zone: 'a' },
        bootstrap: {
          nodes: { n1: '127.0.0.1:7101', n2: '127.0.0.1:7102', n3: '127.0.0.1:7103' },
          shards: 2,
          replicas: 3,
          autoReplace: false,
        },
        join: [],
        raft: { heartbeatMs: 100, electionTimeoutMs: 1000, slowMarginMs: 25, snapshotLogBytes: 67_108_864 },
        limits: { valueBytes: 1_048_576, readBytes: 16_777_216, inflightBytes: 67_108_864, watchers: 4_096 },
        watch: { retentionMs: 600_000, historyBytes: 268_435_456 },
        http: { allowedHosts: [], unreadyDelayMs: 8_000 },
        auth: null,
        cors: { origins: [] },
        log: { level: 'info' },
      },
    });
  });

  test('prefers flag over environment over file, and records the source', () => {
    const file = fileOf('id: n1\ndata_dir: d\nraft: { heartbeat_ms: 50 }\nlisten: { http: "127.0.0.1:8001" }\n');
    const loaded = loadNodeConfig({
      file,
      env: {
        QUORATE_RAFT_HEARTBEAT_MS: '60',
        QUORATE_LABELS: 'zone=b, host=h1',
        QUORATE_LISTEN_HTTP: '127.0.0.1:8002',
      },
      flags: { 'listen.http': '127.0.0.1:8003' },
    });
    if (!loaded.ok) throw new Error(loaded.error);
    const byPath = Object.fromEntries(loaded.provenance.map(({ path, ...rest }) => [path, rest]));
    expect(byPath['id']).toEqual({ value: 'n1', source: 'file', origin: file });
    expect(byPath['raft.heartbeat_ms']).toEqual({
      value: 60,
      source: 'environment',
      origin: 'QUORATE_RAFT_HEARTBEAT_MS',
    });
    expect(byPath['listen.http']).toEqual({ value: '127.0.0.1:8003', source: 'flag', origin: '--listen-http' });
    expect(byPath['advertise.http']).toEqual({ value: '127.0.0.1:8003', source: 'default', origin: '' });
    expect(byPath['labels']).toMatchObject({ value: { zone: 'b', host: 'h1' }, source: 'environment' });
    expect(byPath['raft.election_timeout_ms']).toEqual({ value: 1000, source: 'default', origin: '' });
    expect(byPath['bootstrap.nodes']).toBeUndefined();
    expect(loaded.config.bootstrap).toBeNull();
  });

  test('takes text as it is written, even if YAML would read a number or a boolean', () => {
    const text = `
      id: &me 02
      data_dir: 1.10
      labels: { 007: 1e3, rack: 0x1F, ssd: True, null: .inf, ~: 12345678901234567890 }
      bootstrap: { nodes: { *me : h:1, 2: h:2, 7e2: h:3, FALSE: h:4 }, shards: 04, auto_replace: true }
      http: { allowed_hosts: [10.10] }
      limits: { value_bytes: 2.097152e+06 }`;
    const loaded = load(text);
    if (!loaded.ok) throw new Error(loaded.error);
    expect(loaded.config).toMatchObject({
      id: '02',
      dataDir: '1.10',
      labels: { '007': '1e3', rack: '0x1F', ssd: 'True', null: '.inf', '~': '12345678901234567890' },
      bootstrap: { nodes: { '02': 'h:1', 2: 'h:2', '7e2': 'h:3', FALSE: 'h:4' }, shards: 4, autoReplace: true },
      http: { allowedHosts: ['10.10'] },
      limits: { valueBytes: 2_097_152 },
    });
  });

  test('keeps quotes and # within a variable, and drops the spaces around a label', () => {
    expect(load(EXAMPLE, { QUORATE_DATA_DIR: "/ada's disk#2", QUORATE_LABELS: 'zone = a, rack=19"' })).toMatchObject({
      config: { dataDir: "/ada's disk#2", labels: { zone: 'a', rack: '19"' } },
    });
  });

  test('loads from the environment alone', () => {
    const loaded = loadNodeConfig({
      env: {
        QUORATE_ID: 'a',
        QUORATE_DATA_DIR: '/d',
        QUORATE_BOOTSTRAP_NODES: 'a=h1:1,b=[::1]:2',
        QUORATE_CORS_ORIGINS: 'https://x.example',
        QUORATE_TO_CA: 'ca.crt',
        QUORATE_TO_TOKEN: 'secret',
        QUORATE_ENDPOINTS: 'http://127.0.0.1:7001',
        QUORATE_PORT_7001_TCP_ADDR: '10.0.0.1',
        QUORATE_SERVICE_HOST: '10.0.0.1',
      },
      flags: {},
    });
    expect(loaded).toMatchObject({
      ok: true,
      config: {
        bootstrap: { nodes: { a: 'h1:1', b: '[::1]:2' }, shards: null, replicas: null },
        cors: { origins: ['https://x.example'] },
      },
    });
  });
});

describe('the initial shards and replicas', () => {
  const withNodes = (count: number): string =>
    EXAMPLE.replace(/ {2}replicas: 3\n/, '').replace(
      /nodes: \{.*\}/,
      `nodes: { ${Array.from({ length: count }, (_, i) => `n${i + 1}: "h:${i + 1}"`).join(', ')} }`,
    );
  const shown = (text: string) => {
    const loaded = load(text);
    if (!loaded.ok) throw new Error(loaded.error);
    const { source, value } = loaded.provenance.find(({ path }) => path === 'bootstrap.replicas')!;
    return { given: loaded.config.bootstrap?.replicas, source, value };
  };

  test.each([
    [2, 1, 1],
    [3, 1, 1],
    [5, 1, 1],
    [6, 1, 2],
    [9, 1, 3],
    [3, 8, 8],
    [5, 2, 3],
  ])('gives %i nodes of %i workers %i shards by default', (nodes, workers, shards) => {
    const text = withNodes(nodes).replace(/ {2}shards: 2\n/, '');
    expect(load(`${text}workers: ${workers}\n`)).toMatchObject({
      provenance: expect.arrayContaining([
        expect.objectContaining({ path: 'bootstrap.shards', source: 'default', value: shards }),
      ]),
    });
  });

  test('leaves the replicas open by default, and shows their initial count', () => {
    expect(shown(withNodes(2))).toEqual({ given: null, source: 'default', value: 2 });
    expect(shown(withNodes(5))).toEqual({ given: null, source: 'default', value: 3 });
  });

  test('keeps an explicit value', () => {
    expect(shown(EXAMPLE)).toEqual({ given: 3, source: 'file', value: 3 });
    expect(shown(EXAMPLE.replace('replicas: 3', 'replicas: 2'))).toEqual({ given: 2, source: 'file', value: 2 });
  });
});

describe('workers', () => {
  const NODE = 'id: n1\ndata_dir: d\njoin: [a:1]\n';

  test('is 1 by default, and a number or auto in the file, a variable or a flag', () => {
    expect([
      load(NODE),
      load(`${NODE}workers: auto`),
      load(NODE, { QUORATE_WORKERS: '64' }),
      load(NODE, {}, { workers: 'auto' }),
    ]).toMatchObject([1, 'auto', 64, 'auto'].map((workers) => ({ config: { workers } })));
    for (const value of ['0', '65', '1.5', 'all']) expect(errorOf(`${NODE}workers: ${value}`)).toContain('workers');
  });

  test.each([
    [`${NODE}memory: 700MiB`, 'workers: 3 need at least 768MiB of memory, but the node has 700MiB'],
    [`${NODE}listen: { peer: "127.0.0.1:6999" }`, 'need the ports 6999 to 7001, but listen.http is 127.0.0.1:7001'],
    [`${NODE}listen: { peer: "127.0.0.1:65534" }`, 'the highest port is 65535'],
    [`${NODE}limits: { watchers: 2 }`, 'limits.watchers: 3 workers divide it, so it must be 0 or at least 3'],
    [EXAMPLE, 'but bootstrap.nodes.n2 is 127.0.0.1:7102'],
  ])('must fit into the memory, the ports and the limits: %#', (text, error) => {
    expect(errorOf(text, { QUORATE_WORKERS: '3' })).toContain(error);
  });

  test.each([
    [1, 8, 1],
    [3, 8, 1],
    [16, 32, 8],
    [16, 2, 4],
    [16, 0.25, 1],
    [256, 512, 64],
  ])('auto on %i cores with %f GiB is %i', (cores, gib, workers) => {
    expect(autoWorkers(cores, gib * 2 ** 30)).toBe(workers);
  });

  test.each([
    ['127.0.0.1', '{}', {}],
    ['10.0.0.1', '{ zone: a }', { host: '10.0.0.1', zone: 'a' }],
    ['10.0.0.1', '{ host: h }', { host: 'h' }],
  ])('a node that advertises %s and has the labels %s gets %j', (host, labels, expected) => {
    const loaded = load(`${NODE}advertise: { peer: "${host}:7101" }\nlabels: ${labels}`);
    expect(loaded.ok ? loaded.config.labels : loaded.error).toEqual(expected);
  });
});

describe('join', () => {
  const JOINING_NODE = 'id: n4\ndata_dir: d\n';

  test('replaces bootstrap', () => {
    expect(load(`${JOINING_NODE}join: ["h1:7101", "[::1]:7102"]\n`)).toMatchObject({
      ok: true,
      config: { bootstrap: null, join: ['h1:7101', '[::1]:7102'] },
    });
  });

  test('can be set by variable or flag', () => {
    const joinOf = (env: Record<string, string>, flags: Record<string, string>) => {
      const loaded = load(`${JOINING_NODE}join: ["file:1"]\n`, env, flags);
      if (!loaded.ok) throw new Error(loaded.error);
      return loaded.provenance.find(({ path }) => path === 'join');
    };
    const env = { QUORATE_JOIN: 'a:1, b:2' };
    expect(joinOf(env, {})).toEqual({
      path: 'join',
      value: ['a:1', 'b:2'],
      source: 'environment',
      origin: 'QUORATE_JOIN',
    });
    expect(joinOf(env, { join: 'c:3' })).toMatchObject({ value: ['c:3'], source: 'flag', origin: '--join' });
  });

  test('ignores a bootstrap section without nodes', () => {
    const loaded = load(`${JOINING_NODE}join: ["h:1"]\nbootstrap: { nodes: {}, shards: 4 }\n`);
    expect(loaded).toMatchObject({ ok: true, config: { bootstrap: null, join: ['h:1'] } });
    if (loaded.ok) expect(loaded.provenance.some(({ path }) => path.startsWith('bootstrap'))).toBe(false);
  });

  test.each([
    ['n1', { bootstrap: { autoReplace: true }, join: [] }],
    ['n3', { bootstrap: null, join: ['h:1', 'h:2'] }],
  ])('bootstrap.auto_join lets %s use a shared file', (id, config) => {
    const bootstrap = '{ nodes: { n1: "h:1", n2: "h:2" }, auto_join: true, auto_replace: true }';
    expect(load(`id: ${id}\ndata_dir: d\nbootstrap: ${bootstrap}\n`)).toMatchObject({ ok: true, config });
  });
});

describe('invalid configuration', () => {
  const without = (line: string) => EXAMPLE.replace(new RegExp(`^${line}:.*\\n`, 'm'), '');
  const nodes = (text: string) => EXAMPLE.replace(/nodes: \{.*\}/, `nodes: ${text}`);

  test.each<[string, string, string]>([
    ['missing id', without('id'), 'id: is required'],
    ['missing data_dir', without('data_dir'), 'data_dir: is required'],
    ['empty data_dir', EXAMPLE.replace('/var/lib/quorate', '""'), 'data_dir: must be a directory path, not ""'],
    [
      'null as id',
      EXAMPLE.replace('id: n1', 'id: null'),
      'id: must be a string, not null; put text such as null or ~ in quotes',
    ],
    [
      'a slash in the id',
      EXAMPLE.replace('id: n1', 'id: a/b'),
      'id: must be 1 to 63 letters, digits, dots, dashes or underscores, beginning and ending with a ' +
        'letter or digit, not "a/b"',
    ],
    [
      'text as number',
      EXAMPLE.replace('heartbeat_ms: 100', 'heartbeat_ms: fast'),
      'raft.heartbeat_ms: must be an integer, not "fast"',
    ],
    [
      'a fraction',
      EXAMPLE.replace('heartbeat_ms: 100', 'heartbeat_ms: 1.5'),
      'raft.heartbeat_ms: must be an integer, not 1.5',
    ],
    ['a list as section', EXAMPLE.replace(/raft: .*/, 'raft: [1]'), 'raft: must be a mapping, not a list'],
    ['a scalar as section', EXAMPLE.replace(/limits: .*/, 'limits: 5'), 'limits: must be a mapping, not 5'],
    ['an empty section', EXAMPLE.replace(/limits: .*/, 'limits:'), 'limits: must be a mapping, not null'],
    [
      'too many shards',
      EXAMPLE.replace('shards: 2', 'shards: 1025'),
      'bootstrap.shards: must be at most 1024, not 1025',
    ],
    [
      'too many replicas',
      EXAMPLE.replace('replicas: 3', 'replicas: 8'),
      'bootstrap.replicas: must be at most 7, not 8',
    ],
    ['no shard', EXAMPLE.replace('shards: 2', 'shards: 0'), 'bootstrap.shards: must be at least 1, not 0'],
    ['one replica', EXAMPLE.replace('replicas: 3', 'replicas: 1'), 'bootstrap.replicas: must be at least 2'],
    [
      'more replicas than nodes',
      EXAMPLE.replace('replicas: 3', 'replicas: 4'),
      'bootstrap.replicas: 4 exceeds the number of nodes (3)',
    ],
    ['one node', nodes('{ n1: "127.0.0.1:7101" }'), 'bootstrap.nodes: must list at least two nodes, not 1'],
    [
      'a cluster without this node',
      EXAMPLE.replace('id: n1', 'id: n9'),
      "bootstrap.nodes: must contain this node's id n9; found n1, n2, n3",
    ],
    ['one address twice', nodes('{ n1: "h:1", n2: "h:1" }'), 'bootstrap.nodes.n2: has the same address h:1 as n1'],
    [
      'a port out of range',
      nodes('{ n1: "h:1", n2: "h:70000" }'),
      'bootstrap.nodes.n2: must be host:port with a port from 1 to 65535, not "h:70000"',
    ],
    [
      'no port',
      EXAMPLE.replace('http: "127.0.0.1:7001", peer', 'http: "127.0.0.1", peer'),
      'listen.http: must be host:port with a port from 1 to 65535, not "127.0.0.1"',
    ],
    [
      'label value too long',
      EXAMPLE.replace('zone: a', `zone: ${'z'.repeat(256)}`),
      `labels.zone: must have at most 255 characters, not "${'z'.repeat(256)}"`,
    ],
    [
      'label name too long',
      EXAMPLE.replace('zone: a', `${'z'.repeat(256)}: a`),
      `labels.${'z'.repeat(256)}: must have at most 255 characters`,
    ],
    [
      'address too long',
      EXAMPLE.replace('listen: { http: "127.0.0.1', `listen: { http: "${'h'.repeat(251)}`),
      `listen.http: must have at most 255 characters, not "${'h'.repeat(251)}:7001"`,
    ],
    [
      'a slow heartbeat',
      EXAMPLE.replace('heartbeat_ms: 100', 'heartbeat_ms: 500'),
      'raft.heartbeat_ms: must be less than election_timeout_ms / 2',
    ],
    [
      'inflight_bytes too small',
      EXAMPLE.replace('inflight_bytes: 67108864', 'inflight_bytes: 1048576'),
      'limits.inflight_bytes: must be at least twice limits.value_bytes',
    ],
    [
      'same HTTP and peer address',
      EXAMPLE.replace('peer: "127.0.0.1:7101" }\nadv', 'peer: "127.0.0.1:7001" }\nadv'),
      'listen.peer: is the same address as listen.http (127.0.0.1:7001)',
    ],
    [
      'wildcard advertise address',
      without('advertise').replace('"127.0.0.1:7001"', '"0.0.0.0:7001"'),
      'advertise.http: must be an address that clients can reach, not 0.0.0.0:7001',
    ],
    ['bootstrap and join', EXAMPLE.replace('join: []', 'join: ["h:1"]'), 'join: cannot be combined with bootstrap'],
    [
      'malformed join address',
      'id: n4\ndata_dir: d\njoin: ["h:1", "h"]\n',
      'join.1: must be host:port with a port from 1 to 65535, not "h"',
    ],
    [
      'duplicate join address',
      'id: n4\ndata_dir: d\njoin: ["h:1", "h:2", "h:1"]\n',
      'join.2: has the same address h:1 as join.0',
    ],
    [
      'too many addresses to join',
      `id: n4\ndata_dir: d\njoin: [${Array.from({ length: 33 }, (_, i) => `"h:${i + 1}"`).join(', ')}]\n`,
      'join: must have at most 32 addresses',
    ],
    ['a scalar as join', 'id: n4\ndata_dir: d\njoin: "h:1"\n', 'join: must be a list, not "h:1"'],
    [
      'an origin with a path',
      `${EXAMPLE}cors: { origins: ["https://x/y"] }\n`,
      'cors.origins.0: must be an origin like https://console.example.com, without a path, or "*", not "https://x/y"',
    ],
    [
      'a wildcard within an origin, which would match nothing',
      `${EXAMPLE}cors: { origins: ["https://*.x"] }\n`,
      'cors.origins.0: must be an exact origin or "*", not "https://*.x"',
    ],
    [
      'unknown log level',
      `${EXAMPLE}log: { level: loud }\n`,
      'log.level: must be one of fatal, error, warn, info, debug, trace, silent, not "loud"',
    ],
  ])('%s', (_name, text, line) => {
    expect(errorOf(text)).toBe(line);
  });

  test('names the offending variable or flag', () => {
    expect(errorOf(EXAMPLE, { QUORATE_RAFT_HEARTBEAT_MS: 'x' })).toBe(
      'raft.heartbeat_ms: must be an integer, not "x" (QUORATE_RAFT_HEARTBEAT_MS)',
    );
    expect(errorOf(EXAMPLE, {}, { labels: 'zone' })).toBe(
      'labels: must have the form name=value,name=value, not "zone" (--labels)',
    );
    expect(errorOf(EXAMPLE, { QUORATE_LISTN_HTTP: 'x' })).toBe(
      'QUORATE_LISTN_HTTP: unknown environment variable; did you mean QUORATE_LISTEN_HTTP?',
    );
  });

  test.each([
    ['colour: red', '2: colour: unknown field'],
    ['data-dir: d', '2: data-dir: unknown field; did you mean data_dir?'],
    ['dataDir: d', '2: dataDir: unknown field; did you mean data_dir?'],
    ['boostrap:\n  shards: 2', '2: boostrap: unknown field; did you mean bootstrap?'],
    ['raft:\n  hartbeat_ms: 5', '3: raft.hartbeat_ms: unknown field; did you mean raft.heartbeat_ms?'],
    ['raft: { heartbeat: 5 }', '2: raft.heartbeat: unknown field; did you mean raft.heartbeat_ms?'],
    ['tls: { cert: a }', '2: tls.cert: unknown field; did you mean tls.cert_file?'],
    ['shards: 4', '2: shards: unknown field; did you mean bootstrap.shards?'],
    ['log:\n  insecure: true', '3: log.insecure: unknown field; did you mean insecure?'],
    ['log.level: warn', '2: log.level: unknown field; write it as log: { level: … }'],
  ])('names the file, the line and the likely meaning of %j', (text, error) => {
    const file = fileOf(`id: n1\n${text}\n`);
    expect(loadNodeConfig({ file, env: {}, flags: {} })).toEqual({ ok: false, error: `${file}:${error}` });
  });

  test.each([
    ['data_dir', '"/data"'],
    ['data_dir', "'/data'"],
    ['data_dir', '“/data”'],
    ['data_dir', '"/data" # disk'],
    ['auth.root_token_file', '""'],
    ['advertise.http', '"h:1'],
    ['labels', '"zone=a,host=b"'],
    ['labels', "zone=a,host='b'"],
    ['bootstrap.nodes', 'n1="h:1",n2="h:2"'],
    ['cors.origins', 'https://a, "https://b"'],
    ['bootstrap.shards', '"4"'],
    ['insecure', "'true'"],
    ['memory', '"1GiB"'],
  ])('rejects the quotes that no shell has removed from %s=%s', (path, text) => {
    const error = new RegExp(`^${path}: .*remove the quotes`);
    expect(errorOf(EXAMPLE, { [environmentName(path)]: text })).toMatch(error);
    expect(errorOf(EXAMPLE, {}, { [path]: text })).toMatch(error);
  });

  test.each([
    ['QUORATE_DATA_DIR', '/data # disk', 'comment'],
    ['QUORATE_LABELS', 'zone=a # west', 'comment'],
    ['QUORATE_DATA_DIR', ' /data', 'white space'],
    ['QUORATE_DATA_DIR', '/data\r', 'white space'],
  ])('rejects the rest of a line in %s=%j', (name, text, reason) => {
    expect(errorOf(EXAMPLE, { [name]: text })).toContain(reason);
  });

  test.each(['id: n1\n\n---\nid: n2\n', '---\nid: n1\n---\n'])('names the second document of %j', (text) => {
    expect(errorOf(text)).toMatch(/^\S+\.yaml:3: a second YAML document begins here; [^()]+$/);
  });

  test('rejects a key that is repeated in another spelling', () => {
    expect(errorOf(nodes('{ 1: "h:1", "1": "h:2", n1: "h:3" }'))).toMatch(/yaml:8: invalid YAML: .*unique/);
  });

  test('reports a missing file or invalid YAML', () => {
    const missing = loadNodeConfig({ file: join(directory, 'none.yaml'), env: {}, flags: {} });
    expect(missing).toEqual({
      ok: false,
      error: `cannot read configuration file ${join(directory, 'none.yaml')}: no such file`,
    });
    expect(errorOf('id: [n1')).toMatch(/^\S+\.yaml:1: invalid YAML: [^\n]+$/);
    expect(errorOf('id: n1\nid: n2\n')).toMatch(/^\S+\.yaml:2: invalid YAML: [^\n]+$/);
    expect(errorOf('- 1\n')).toMatch(/must be a mapping, such as "id: n1"/);
  });
});

test('accepts the same shard and replica limits as the controller', () => {
  expect([MAX_CLUSTER_SHARDS, MAX_CLUSTER_REPLICAS]).toEqual([MAX_SHARDS, MAX_REPLICAS]);
  const ids = Array.from({ length: 8 }, (_, i) => `n${i + 1}: "127.0.0.1:${7101 + i}"`);
  const most = EXAMPLE.replace(/nodes: .*/, `nodes: { ${ids.join(', ')} }`)
    .replace('shards: 2', 'shards: 1024')
    .replace('replicas: 3', 'replicas: 7');
  expect(errorOf(most)).toBe('accepted');
});

test('accepts the same text length as the controller', () => {
  const kept = (length: number): boolean => {
    const text = 'x'.repeat(length);
    const node = { id: 'n1', http: text, peer: text, labels: { [text]: text }, incarnation: 'i' };
    return decodeControllerCommand(encodeControllerCommand({ kind: 'register_node', node }, 1)).ok;
  };
  expect([kept(MAX_CLUSTER_TEXT_LENGTH), kept(MAX_CLUSTER_TEXT_LENGTH + 1)]).toEqual([true, false]);
});

describe('security', () => {
  const TLS = 'tls: { cert_file: "/c/{id}.crt", key_file: "/c/{id}.key", ca_file: /c/ca.crt }\n';
  const AUTH = 'auth: { root_token_file: /c/root.token }\n';

  test.each([
    ['listen.http', '0.0.0.0:7001'],
    ['listen.peer', '[::]:7101'],
    ['listen.http', '127.0.0.1.example.com:7001'],
  ])('needs TLS and authentication for %s %s', (path, address) => {
    const errorWith = (text: string, env = {}) => errorOf(EXAMPLE + text, env, { [path]: address });
    expect(errorWith('')).toMatch(new RegExp(`^${path}: .*quorate certs create.*insecure: true`));
    expect(errorWith(TLS)).toContain('set auth.root_token_file, or');
    expect(errorWith(AUTH)).toContain('tls.ca_file, or');
    expect(errorWith('insecure: true', { QUORATE_INSECURE: 'false' })).toContain('needs TLS');
    expect(errorWith('', { QUORATE_INSECURE: 'no' })).toContain('insecure: must be true or false');
    expect([errorWith(TLS + AUTH), errorWith('insecure: true')]).toEqual(['accepted', 'accepted']);
  });

  test('puts the node id in TLS paths, and rejects an incomplete section', () => {
    expect(load(EXAMPLE + TLS)).toMatchObject({ config: { tls: { cert_file: '/c/n1.crt', key_file: '/c/n1.key' } } });
    expect(errorOf(`${EXAMPLE}tls: { cert_file: a, key_file: b }`)).toBe('tls.ca_file: is required');
    expect(errorOf(EXAMPLE + TLS, { QUORATE_TLS_API_CERT_FILE: 'a' })).toMatch(/^tls.api_key_file: must be set/);
  });
});

test('lists the defaults of the throttle among the effective values', () => {
  expect(load(EXAMPLE)).toMatchObject({
    provenance: expect.arrayContaining([{ path: 'throttle.latency_ms', value: 50, source: 'default', origin: '' }]),
  });
});

test.each([
  ['{}', 50, 200],
  ['{ latency_ms: 20 }', 20, 200],
  ['{ latency_percent: 200 }', 0, 200],
  ['{ latency_ms: 20, latency_percent: 150 }', 20, 150],
])('takes the throttle %s for a goal of %i ms, or else of %i percent', (throttle, latencyMs, latencyPercent) => {
  expect(load(`${EXAMPLE}throttle: ${throttle}`)).toMatchObject({
    config: { throttle: { latencyMs, latencyPercent } },
  });
});
