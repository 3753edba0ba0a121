/** Output of `--help` and `--list`. */
import { MEMBERS, MEMBERS_DESCRIPTION, NEMESES, RESHARD, RESHARD_DESCRIPTION } from './nemeses/registry.js';
import { WORKLOADS } from './workloads/registry.js';

export const HELP = `npm run chaos -- [options]: inject faults into a real cluster and check client histories

  --time 1m              how long to inject faults (30s, 5m, 1h)
  --nemesis kill,...     which faults: a family, a variant like kill:all, all, or none (default all)
  --workload all         which clients: register, append, counter, list, bank, txn, busy-key, watch, locks, leases, redis
  --seed 7               seed for faults, targets, timing and client operations
  --nodes 3 --shards 2 --replicas 3
  --network auto         peer network: proxy, namespaces (Linux, root) or auto
  --limit 10s            time allowed for every shard to recover after a fault heals
  --endpoints http://…   test an existing cluster; supports only ${RESHARD}, ${MEMBERS} (leaders) or none
  --ca, --token-file     its CA certificate and admin token, if it is secure (or QUORATE_CA, QUORATE_TOKEN)
  --out chaos-report     report directory
  --list                 all nemeses and workloads

exit codes: 0 ok, 1 violation, 2 usage error, 3 no progress, 4 a node or the harness crashed, 130 interrupted
`;

export function renderList(): string {
  const rows = (entries: readonly (readonly [string, string])[]): string =>
    entries.map(([name, description]) => `  ${name.padEnd(20)} ${description}\n`).join('');
  return [
    'nemeses\n',
    rows([
      ...NEMESES.map(({ name, description }) => [name, description] as const),
      [RESHARD, RESHARD_DESCRIPTION],
      [MEMBERS, MEMBERS_DESCRIPTION],
    ]),
    'workloads\n',
    rows(WORKLOADS.map(({ name, description }) => [name, description] as const)),
  ].join('');
}
