/** Runs the nginx example of the deployment guide in front of a secure cluster. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { rawRequest, setAccess } from '../../../src/kv/chaos/support/raw-http.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { type LocalCluster, until } from './local-cluster.ts';
import { freePorts } from './ports.ts';

const GUIDE = join(import.meta.dirname, '../../../docs/operators/deployment.md');
const UNIT_MS = { s: 1_000, m: 60_000, h: 3_600_000 } as const;
const TEMPORARY_PATHS = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'];

/** Use both as `skip(!hasNginx(), NEEDS_NGINX)`. */
export const hasNginx = (): boolean => spawnSync('nginx', ['-v']).status === 0;
export const NEEDS_NGINX = 'needs nginx on the PATH';

/** Divides the time for which nginx waits for a response, including its default of 60 s. */
export const withShorterTimeouts = (example: string, divisor: number): string =>
  `proxy_read_timeout 60s;\n${example}`.replace(
    /proxy_read_timeout (\d+)([smh]);/g,
    (_, number, unit: keyof typeof UNIT_MS) => `proxy_read_timeout ${Math.ceil((number * UNIT_MS[unit]) / divisor)}ms;`,
  );

/**
 * Starts nginx until the current test ends, and returns its URL. It compresses all responses that a client accepts so.
 * @param edit changes the example, in which only addresses, names and paths have been replaced
 */
export async function nginxForTest(cluster: LocalCluster, edit = (example: string) => example): Promise<string> {
  const directory = temporaryDirectory();
  const [port] = await freePorts(1);
  const certs = join(cluster.dir, 'certs');
  const example = /```nginx\n(.*?)```/s
    .exec(readFileSync(GUIDE, 'utf8'))![1]!
    .replace(/10\.0\.0\.(\d):7001/g, (_, number) => new URL(cluster.endpoints[number - 1]!).host)
    .replace('listen 443', `listen 127.0.0.1:${port}`)
    .replaceAll('/etc/nginx/kv.', join(certs, 'n1.'))
    .replace('/etc/nginx/quorate-ca.crt', join(certs, 'ca.crt'))
    .replace('kv.example.com', 'localhost');
  const paths = TEMPORARY_PATHS.map((name) => `${name}_temp_path ${name};`).join(' ');
  const http = `${paths} access_log off; gzip on; gzip_types *;\n${edit(example)}`;
  // Without a master process, nginx stays the user that owns the directory, and one signal ends it.
  const config = `daemon off; master_process off; pid nginx.pid; events {}\nhttp { ${http} }`;
  writeFileSync(join(directory, 'nginx.conf'), config);
  const nginx = spawn('nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr'], { stdio: 'inherit' });
  const exited = once(nginx, 'exit');
  onTestFinished(async () => {
    nginx.kill('SIGKILL');
    await exited;
  });
  const url = `https://127.0.0.1:${port}`;
  setAccess(url, cluster.access);
  await until('nginx to listen', 15_000, () => rawRequest(url, '/livez').catch(() => null));
  return url;
}
