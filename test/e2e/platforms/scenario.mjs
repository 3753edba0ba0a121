/**
 * What a developer does with a checkout, on whichever system runs this file. It is plain JavaScript without Vitest,
 * because the build and test tools do not run under Debian 12's Wine.
 *
 * Usage: node scenario.mjs PORT, in the root of a built checkout
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Redis } from 'ioredis';
import { startCluster } from 'quorate/embedded';
import { QuorateClient } from 'quorate-client';

const IS_WINDOWS = process.platform === 'win32';
const NODE = process.execPath;
const NPM = IS_WINDOWS ? [NODE, join(dirname(NODE), 'node_modules/npm/bin/npm-cli.js')] : ['npm'];
const PROGRAM = 'dist/kv/cli/main.js';
const HANG_MS = 240_000;
const KEYS = 200;

const port = Number(process.argv[2]);
const endpoints = [0, 1, 2].map((i) => `http://127.0.0.1:${port + i}`);
// Home directories often have spaces and letters outside ASCII.
const home = mkdtempSync(join(tmpdir(), 'quorate Zoë '));
const data = join(home, 'data');
const devFlags = ['--data', data, '--port', `${port}`];
const env = { ...process.env, QUORATE_ENDPOINTS: endpoints.join(',') };
const client = new QuorateClient({ endpoints, timeoutMs: HANG_MS });
const value = randomBytes(500).toString('hex');

async function until(what, isDone) {
  for (const endMs = performance.now() + HANG_MS; !(await isDone()); await sleep(50))
    assert.ok(performance.now() < endMs, `timed out waiting for ${what}`);
}

const quorate = async (...args) =>
  (await promisify(execFile)(NODE, [PROGRAM, '--timeout', '60s', ...args], { env, timeout: HANG_MS })).stdout.trim();

/** Starts a program, and returns its process once it has printed `text`. */
async function start(text, program, ...args) {
  const child = spawn(program, args, { env });
  process.once('exit', () => child.kill());
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
  await until(text, () => output.includes(text) || child.exitCode !== null);
  assert.ok(output.includes(text), output);
  return child;
}

const logs = () => ['n1', 'n2', 'n3'].map((id) => readFileSync(join(data, id, 'node.log'), 'utf8')).join('');
const gracefulStops = () => logs().split('"node stopped"').length - 1;

async function stopThroughNpm(npm) {
  const before = gracefulStops();
  npm.kill();
  await until('dev to exit', () => !existsSync(join(data, 'dev.pid')));
  assert.equal(gracefulStops(), before + 3);
}

async function expectData() {
  assert.equal(await quorate('list', 'items/', '--count'), `${KEYS}`);
  assert.equal(await quorate('get', 'items/7'), value);
}

console.log('npm start serves the client, the CLI, Lua scripts and the console');
const npm = await start('Ctrl-C', ...NPM, 'start', '--', ...devFlags);
await Promise.all(Array.from({ length: KEYS }, (_, i) => client.put(`items/${i}`, value)));
await expectData();
const redis = new Redis(port + 200, '127.0.0.1');
assert.equal(await redis.eval("return redis.call('INCR', KEYS[1])", 1, 'visits'), 1);
redis.disconnect();
// `fetch` sets a socket option that Wine 8 lacks.
const [page] = await once(get(`${endpoints[0]}/ui/`, { agent: false }), 'response');
assert.match((await page.toArray()).join(''), /<title>Quorate/);
assert.match(await quorate('lock', 'job', '--', NODE, '-p', 'process.env.QUORATE_FENCING_TOKEN'), /^\d+$/);
await assert.rejects(quorate('dev', ...devFlags, '--fresh'), /is in use by quorate dev/);

console.log('ending npm stops the nodes gracefully');
await stopThroughNpm(npm);

// A restart turns LevelDB's logs into tables, so that the checkpoints below contain files that are open.
console.log('a restarted cluster has its data, and splits, moves and merges shards');
const dev = await start('Ctrl-C', NODE, PROGRAM, 'dev', ...devFlags);
await expectData();
await quorate('reshard', '--shards', '4', '--watch');
await quorate('shards', 'members', 's3', '--remove', 'n3');
await quorate('shards', 'members', 's3', '--add', 'n3');
await quorate('reshard', '--shards', '3', '--watch');
await quorate('verify', '--watch');

console.log('single and continuous backups restore deleted keys');
const [single, continuous] = [join(home, 'single'), join(home, 'continuous')];
const { location } = JSON.parse(await quorate('backup', 'create', single, '--timestamped', '--output', 'json'));
const follower = await start('backed up', NODE, PROGRAM, 'backup', 'create', continuous, '--follow');
await until('a restore point', async () => (await quorate('backup', 'list', continuous)).includes('restorable'));
follower.kill();
await once(follower, 'exit');
for (const backup of [location, continuous]) {
  await quorate('del', '--prefix', 'items/');
  assert.match(await quorate('restore', backup, '--prefix', 'items/'), new RegExp(`restored ${KEYS} keys`));
}

console.log('the nodes of a killed dev stop, and its lock is replaced although another process has its id');
dev.kill('SIGKILL');
await until('the orphans to stop', () => gracefulStops() === 6);
writeFileSync(join(data, 'dev.pid'), `${process.pid} 1\n`);
const last = await start('Ctrl-C', ...NPM, 'start', '--', ...devFlags);
await expectData();
client.close();
await stopThroughNpm(last);
assert.equal(logs().match(/.*\b(EPERM|EBUSY|EACCES|IO error)\b.*/g), null);

console.log('a file is replaced while another process reads it');
const certs = ['certs', 'create', '--dir', join(home, 'certs'), '--nodes', 'n1'];
const key = join(home, 'certs', 'n1.key');
await quorate(...certs);
const reader = openSync(key, 'r');
const renewed = quorate(...certs, '--renew');
if (IS_WINDOWS) await until('the new file', () => existsSync(`${key}.quorate-tmp`)).then(() => sleep(200));
closeSync(reader);
await renewed;

console.log('a secure embedded cluster reshards, and restarts a node');
const cluster = await startCluster({ secure: true });
await cluster.client.putJson('greeting', 'hello');
await cluster.reshard(3);
await cluster.stopNode('n1');
await cluster.startNode('n1');
assert.equal(String((await cluster.client.get('greeting')).value), '"hello"');
await cluster.close();

rmSync(home, { recursive: true, maxRetries: 5 });
console.log(`passed on ${process.platform}`);
