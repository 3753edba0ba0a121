/** The procedures of docs/operators/security.md on real processes: setup, rotation, joining and bad files. */
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync } from 'node:fs';
import { appendFile } from 'node:fs/promises';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { afterEach, expect, it, onTestFinished } from 'vitest';
import { stringify } from 'yaml';
import { rawRequest, setAccess } from '../../src/kv/chaos/support/raw-http.ts';
import { QuorateClient } from '../../src/kv/client/index.ts';
import { openTcpTransport } from '../../src/raft/index.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { systemClock, systemRandom } from '../raft/transport/system-clock.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { outputOf } from './support/test-cluster.ts';

const WAIT_MS = 30_000;

let cluster: LocalCluster;
afterEach(() => cluster.close());

const file = (name: string): string => join(cluster.dir, 'certs', name);
const text = (name: string): string => readFileSync(file(name), 'utf8');
const timesLogged = (node: LocalNode, line: string): number => cluster.logOf(node).split(line).length - 1;

const quorate = (...args: string[]) => outputOf(cluster, args);
const certs = (...args: string[]) => quorate('certs', ...args, '--dir', file(''));

/** The certificate that a new connection to the API sees. */
async function servedCertificate({ http }: LocalNode): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port: Number(new URL(http).port), ca: text('ca.crt') });
  await once(socket, 'secureConnect');
  const pem = String(socket.getPeerX509Certificate());
  socket.destroy();
  return pem;
}

it('secures an open cluster and keeps its data', async () => {
  cluster = await LocalCluster.start();
  await quorate('put', 'greeting', 'hello');
  const { config } = JSON.parse(await certs('create', '--days=5', '-o', 'json'));
  for (const node of cluster.nodes) await appendFile(node.configFile, stringify(config));
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGTERM')));
  for (const node of cluster.nodes) cluster.startNode(node);

  const endpoints = cluster.endpoints.map((url) => url.replace('http:', 'https:'));
  for (const url of endpoints) {
    setAccess(url, { ca: text('ca.crt'), token: text('root.token').trim() });
    await until(`${url} to be ready`, WAIT_MS, async () => (await rawRequest(url, '/readyz')).status === 200);
  }
  const flags = [`--endpoints=${endpoints}`, `--ca=${file('ca.crt')}`, `--token-file=${file('root.token')}`];
  expect(await quorate('get', 'greeting', ...flags)).toBe('hello');
  expect((await quorate('status', ...flags)).match(/warning: the certificate of n\d expires/g)).toHaveLength(3);
  for (const [given, message] of [
    [[`--endpoints=${cluster.endpoints}`], /use https:/],
    [flags.slice(0, 1), /certificate is not trusted.*--ca/],
    [flags.slice(0, 2), /--token-file/],
  ] as const) {
    expect(await runCli(['get', 'greeting', ...given])).toMatchObject({ out: '', err: expect.stringMatching(message) });
  }
});

it('replaces the CA and all certificates under load with no failed request', async () => {
  cluster = await LocalCluster.start({ secure: true });
  const failures: unknown[] = [];
  let running = true;
  let completed = 0;
  // Without retries or idempotency keys, and mostly forwarded, so that one lost frame shows.
  const load = [...cluster.endpoints, ...cluster.endpoints].map(async (url) => {
    for (; running; completed++) {
      await rawRequest(url, `/v1/kv/k${completed % 100}`, { method: 'PUT', body: 'v' }).then(
        ({ status, body }) => status < 300 || failures.push(String(body)),
        (error) => failures.push(error),
      );
    }
  });
  onTestFinished(() => {
    running = false;
  });
  const stolen = await openPeer('n9');
  const { nodes } = await cluster.clusterView();
  stolen.setPeers(new Map(nodes.map(({ id, peer }) => [id, { address: peer, incarnation: null }])));
  await until('the old certificate to be accepted', WAIT_MS, async () => stolen.stats().connected === 3);

  for (const [step, args] of [['rotate-ca'], ['create', '--renew'], ['prune-ca']].entries()) {
    const target = completed + 40;
    await until('further requests', WAIT_MS, async () => completed > target);
    await certs(...args);
    for (const node of cluster.nodes) {
      setAccess(node.http, { ca: text('ca.crt'), token: cluster.access.token! });
      await until('a reload', WAIT_MS, async () => timesLogged(node, 'certificates reloaded') > step);
      expect(await servedCertificate(node)).toBe(text(`${node.id}.crt`));
    }
  }
  // By then, the nodes would also have closed their own connections if those still used the old CA.
  await until('the old certificate to be dropped', WAIT_MS, async () => stolen.stats().connected === 0);
  running = false;
  await Promise.all(load);
  expect(failures).toEqual([]);
  for (const node of cluster.nodes) expect(timesLogged(node, 'no longer trusted')).toBe(1);
});

/** Opens a transport that has the certificate of `holder` and claims to be `self`. */
async function openPeer(holder: string, self = holder) {
  await certs('create', `--nodes=${holder}`);
  const transport = await openTcpTransport({
    self,
    listen: { host: '127.0.0.1', port: 0 },
    incarnation: 'new',
    clusterId: () => null,
    clock: systemClock,
    random: systemRandom,
    tls: { cert: text(`${holder}.crt`), key: text(`${holder}.key`), ca: text('ca.crt') },
  });
  onTestFinished(() => transport.close());
  return transport;
}

it('lets a node join, and rejects its certificate once it is removed', async () => {
  cluster = await LocalCluster.start({ secure: true });
  await cluster.whenReady(await cluster.join('n4'));
  await quorate('nodes', 'drain', 'n4', '--permanent');
  await until('n4 to be removed', WAIT_MS, async () => (await cluster.map()).nodes.length === 3);
  const seed = (await cluster.map()).nodes[0]!.peer;
  const removed = await openPeer('n4');
  await until('n4 to be rejected', WAIT_MS, async () => (await removed.discover(seed)) === null);
  expect(await (await openPeer('n4', 'n5')).discover(seed)).toBeNull();
  expect(await (await openPeer('n5')).discover(seed)).toMatchObject({ node: 'n1' });
});

it('warns at the start and on each reload until its certificate has its address', async () => {
  const environment = { QUORATE_ADVERTISE_HTTP: '127.0.0.2:7001' };
  cluster = await LocalCluster.start({ secure: true, nodes: 2, launch: (id) => (id === 'n2' ? { environment } : {}) });
  const node = cluster.node('n2');
  const warnings = () => timesLogged(node, 'the certificate lacks 127.0.0.2');
  expect(warnings()).toBe(1);
  await certs('create', '--renew');
  await until('a second warning', WAIT_MS, async () => warnings() === 2);
  await quorate(.../'quorate (certs create .*?)'/.exec(cluster.logOf(node))![1]!.split(' '), '--dir', file(''));
  await until('another reload', WAIT_MS, async () => timesLogged(node, 'certificates reloaded') === 2);
  expect(await quorate('events', '--level=warn')).toContain('the certificate lacks 127.0.0.2');
  expect([warnings(), timesLogged(cluster.node('n1'), 'the certificate lacks')]).toEqual([2, 0]);
});

it('keeps its certificate when the key is wrong, and does not start with that key', async () => {
  cluster = await LocalCluster.start({ secure: true, nodes: 2 });
  const node = cluster.node('n1');
  copyFileSync(file('n2.key'), file('n1.key'));
  node.process!.kill('SIGHUP');
  await until('the error', WAIT_MS, async () => timesLogged(node, 'does not match the certificate') === 1);
  expect(await servedCertificate(node)).toBe(text('n1.crt'));
  const metrics = String((await rawRequest(node.http, '/metrics')).body);
  const expiry = Date.parse(new X509Certificate(text('n1.crt')).validTo) / 1_000;
  expect(metrics).toMatch(new RegExp(`^quorate_tls_certificate_expiry_timestamp_seconds.* ${expiry}$`, 'm'));
  expect(metrics).toMatch(/^quorate_tls_reload_failures_total.* 1$/m);
  const client = new QuorateClient({ endpoints: [node.http], ...cluster.access });
  await client.put('large', Buffer.alloc(1_000_000)).finally(() => client.close());
  expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
  const err = expect.stringMatching(/^quorate: tls.key_file: \S+ does not match .*\n$/);
  expect(await runCli(['node', '--config', node.configFile])).toMatchObject({ exit: 1, out: '', err });
});
