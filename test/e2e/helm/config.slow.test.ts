/** The chart accepts exactly those `config` values with which a node starts. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeEach, expect, test } from 'vitest';
import { loadNodeConfig } from '../../../src/kv/config/config.ts';
import { find, hasHelm, render } from './chart.ts';

const dir = mkdtempSync(join(tmpdir(), 'quorate-'));
afterAll(() => rmSync(dir, { recursive: true }));
beforeEach(({ skip }) => skip(!hasHelm, 'helm is not installed'));

function nodeError(text: string): string | null {
  const file = join(dir, 'node.yaml');
  writeFileSync(file, text);
  const flags = { id: 'quorate-0', data_dir: dir, 'advertise.http': 'pod:7001', 'advertise.peer': 'pod:7101' };
  const loaded = loadNodeConfig({ file, env: {}, flags });
  return loaded.ok ? null : loaded.error;
}

test.each([
  [{ log: { levle: 'debug' } }, 'levle'],
  [{ logs: { level: 'debug' } }, 'logs'],
  [{ log: { level: 'verbose' } }, 'level'],
  [{ raft: { heartbeat_ms: 'fast' } }, 'heartbeat_ms'],
  [{ raft: { heartbeat_ms: 1 } }, 'heartbeat_ms'],
  [{ raft: { heartbeat_ms: 500 } }, 'must be less than election_timeout_ms / 2'],
  [{ raft: { election_timeout_ms: 200 } }, 'must be less than election_timeout_ms / 2'],
  [{ disk: { stall_timeout_ms: 999 } }, 'stall_timeout_ms'],
  [{ memory: '2GB' }, 'memory'],
  [{ memory: 0 }, 'memory'],
  [{ memory: 512 }, 'memory: must be at least 256MiB'],
  [{ memory: '0.2Gi' }, 'memory: must be at least 256MiB'],
  [{ limits: { value_bytes: '17MiB' } }, 'limits.value_bytes: must be at most 16MiB'],
  [{ limits: { read_bytes: '65MiB' } }, 'limits.read_bytes: must be at most 64MiB'],
  [{ limits: { read_bytes: '1MiB' } }, 'limits.read_bytes: must be at least 4MiB'],
  [{ limits: { inflight_bytes: '1MiB' } }, 'must be at least twice limits.value_bytes'],
  [{ cors: { origins: ['https://example.com/'] } }, 'origins'],
  [{ cors: { origins: ['https://*.example.com'] } }, 'origins'],
  [{ http: { allowed_hosts: ['example.com:443'] } }, 'allowed_hosts'],
  [{ listen: { http: ':7001' } }, 'http'],
  [{ auth: { cache_ms: 5_000 } }, 'root_token_file'],
])('rejects %j, as the node does', (config, message) => {
  expect(nodeError(JSON.stringify(config))).toContain(message);
  expect(() => render({ config, insecure: true })).toThrow(message);
});

test.each([
  { log: { level: 'debug' }, auth: { cache_ms: 604_800_000 }, disk: { stall_timeout_ms: 0 } },
  { memory: '256Mi', limits: { value_bytes: '16MiB', inflight_bytes: 33_554_432 }, watch: { history_bytes: '0.5TiB' } },
  { memory: 4_294_967_296, raft: { heartbeat_ms: 499 } },
  { listen: { http: '[::]:7001' }, cors: { origins: ['*', 'http://localhost:3000'] } },
])('accepts %j, as the node does', (config) => {
  expect(nodeError(find(render({ config }), 'ConfigMap').data['node.yaml']!)).toBeNull();
});

test.each([
  [{ config: { listen: { http: '0.0.0.0:8080' } } }, 'config.listen.http: must end with :7001'],
  [{ config: { tls: { api_cert_file: 'api.crt' } } }, 'config.tls.api_key_file: must be set together'],
  [{ env: [{ name: 'QUORATE_LOG_LEVLE', value: 'debug' }] }, 'QUORATE_LOG_LEVLE is not a variable'],
  [{ config: { shutdown: { grace_ms: 86_400_000 } } }, 'grace_ms: must be less than terminationGracePeriodSeconds'],
  [
    { terminationGracePeriodSeconds: 300, config: { http: { unready_delay_ms: 300_000 } } },
    'delay_ms: must be less than terminationGracePeriodSeconds',
  ],
])('rejects %j, which cannot work in a pod', (values, message) => {
  expect(() => render(values)).toThrow(message);
});
