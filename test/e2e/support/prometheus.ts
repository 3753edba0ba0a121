/** Runs the system's Prometheus and promtool with the shipped alert rules. */

import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse, stringify } from 'yaml';
import { readRepositoryFile } from '../../support/repository.ts';
import type { LocalCluster } from './local-cluster.ts';
import { freePorts } from './ports.ts';

const ROOT = join(import.meta.dirname, '../../..');

export const HAS_PROMETHEUS = ['prometheus', 'promtool'].every((name) => spawnSync(name, ['--version']).status === 0);
if (!HAS_PROMETHEUS) console.warn('skipping monitoring tests: prometheus or promtool is not on PATH');

interface AlertRule {
  readonly alert: string;
  readonly expr: string;
  readonly annotations: { readonly runbook_url: string };
}

export const RULES_FILE = join(ROOT, 'deploy/monitoring/alerts.yaml');
const groups: { rules: AlertRule[] }[] = parse(readFileSync(RULES_FILE, 'utf8')).groups;
export const RULES = groups.flatMap(({ rules }) => rules);

/** Returns promtool's complaints, or null if it succeeded. */
export function promtool(args: readonly string[], input = ''): string | null {
  const { status, stdout, stderr } = spawnSync('promtool', args, { input, encoding: 'utf8' });
  return status === 0 ? null : stdout + stderr;
}

interface Sample {
  readonly metric: Readonly<Record<string, string>>;
  readonly value: readonly [time: number, value: string];
}

export interface Prometheus {
  /** Runs an instant query. Omits NaN, which is the quantile of an empty histogram. */
  query(expression: string): Promise<Sample[]>;
  close(): Promise<void>;
}

/** Scrapes a secure cluster every second as configured in docs/operators/monitoring.md. */
export async function startPrometheus(cluster: LocalCluster): Promise<Prometheus> {
  const { dir, endpoints } = cluster;
  const { token } = await cluster.connect().admin.createToken({ name: 'prometheus', roles: ['monitor'] });
  writeFileSync(join(dir, 'monitor.token'), token);
  writeFileSync(join(dir, 'ca.crt'), cluster.access.ca!);
  const config = parse(/```yaml\n(.*?)```/s.exec(readRepositoryFile('docs/operators/monitoring.md'))![1]!);
  config.scrape_configs[0].static_configs[0].targets = endpoints.map((endpoint) => new URL(endpoint).host);
  const global = { scrape_interval: '1s', evaluation_interval: '1s' };
  writeFileSync(join(dir, 'prometheus.yml'), stringify({ ...config, global, rule_files: [RULES_FILE] }));
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const args = ['--config.file=prometheus.yml', '--storage.tsdb.path=tsdb', `--web.listen-address=${address}`];
  const child = spawn('prometheus', [...args, '--log.level=error'], { cwd: dir, stdio: 'inherit' });
  const exited = once(child, 'exit');
  return {
    async query(query) {
      const response = await fetch(`http://${address}/api/v1/query?${new URLSearchParams({ query })}`);
      if (!response.ok) throw new Error(`${query}: ${await response.text()}`);
      const { data } = (await response.json()) as { data: { result: Sample[] } };
      return data.result.filter(({ value }) => value[1] !== 'NaN');
    },
    async close() {
      child.kill('SIGKILL');
      await exited;
    },
  };
}
