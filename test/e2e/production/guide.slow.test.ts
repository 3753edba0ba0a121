/**
 * Follows docs/operators/production.md: runs its shell blocks as written on the release, and checks the output that it
 * shows. The hosts and the admin host are network and mount namespaces; see `machines.sh`.
 *
 * `stand-ins/` replaces what cannot exist there. `ssh` and `scp` enter a host's namespaces. `systemctl` runs a unit's real
 * commands with its user and environment, but without its sandbox. `npm` is the real one, run where it reaches a registry.
 */
import { execFile, spawnSync } from 'node:child_process';
import { chmodSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import type { ClusterView } from '../../../src/kv/api/index.ts';
import { PROGRAM } from '../support/program.ts';
import { Project, ROOT } from '../support/project.ts';

const succeeds = (command: string): boolean => spawnSync('bash', ['-c', command]).status === 0;

function guideSteps(): { script: string; expected: string[] }[] {
  const guide = readFileSync(join(ROOT, 'docs/operators/production.md'), 'utf8');
  const blocks = [...guide.matchAll(/^```sh\n(.*?\n)```/gms)].map(([, block]) => block!);
  // A step ends with the output that its last command should show.
  return blocks
    .flatMap((block) => block.split(/(?<=^# => .*\n)(?!# => )/m))
    .map((script) => ({ script, expected: script.match(/(?<=^# => ).*/gm) ?? [] }));
}

/** Commands that follow the guide, to check what it claims without showing it, and the tasks that it leaves for later. */
const CHECKS = {
  backupToken: 'quorate del shop/greeting --token-file /etc/quorate-backup/backup.token 2>&1 || true',
  laterWrite: `quorate put shop/later 1
    isBackedUp() { quorate restore /var/backups/quorate --key-file backup.key --prefix $1 --dry-run | grep '1 key did not differ'; }
    retry isBackedUp shop/later`,
  withoutKey: 'quorate backup verify /var/backups/quorate 2>&1 || true',
  secrets: 'ssh root@$HOST1 "cd /etc/quorate/certs; stat -c \'%n %U %a\' *"',
  rules: 'curl -fsS http://localhost:9090/api/v1/rules',
  events: 'quorate events --limit 1000',
  upgradeWithMoreWorkers: `sed -i s/WORKERS=auto/WORKERS=3/ cluster.env
    for i in 1 2 3; do
      host=10.0.0.$i
      ssh root@$host < installed.tar 'tar -xf - -C /usr/local && systemctl daemon-reload'
      ./deploy-node n$i $host
      retry quorate nodes ok-to-stop n$i && ssh root@$host systemctl restart quorate@n$i
      retry quorate status --strict
    done
    quorate upgrade finalize
    systemctl restart quorate-backup
    quorate reshard --shards 3 --yes --watch`,
  drain: `HOST4=10.0.0.4
    scp deploy/quorate@.service root@$HOST4:/etc/systemd/system/
    ssh root@$HOST4 < installed.tar 'tar -xf - -C /usr/local && useradd --system quorate && mkdir -p /etc/quorate/certs'
    ./deploy-node n4 $HOST4
    retry quorate nodes add $HOST4:7101
    quorate nodes drain n3 --yes
    ssh root@$HOST3 systemctl disable --now quorate@n3
    retry quorate status --strict`,
  replacement: `ssh root@$HOST2 'systemctl disable --now quorate@n2 && rm -r /var/lib/quorate/n2'
    ./deploy-node n2 $HOST2
    isEmpty() { grep 'n2 is running without its data' <(quorate status); }
    retry isEmpty
    quorate nodes replace n2 --yes`,
  restore: `quorate put shop/last restored-value
    retry isBackedUp shop/last
    systemctl disable --now quorate-backup
    quorate del shop/last
    quorate restore /var/backups/quorate --key-file backup.key --prefix shop/ --yes
    quorate get shop/last --token-file shop.token`,
  status: 'retry quorate status --strict -o json',
};

it('the production guide ends in a healthy cluster and a restored backup', { timeout: 600_000 }, async ({
  skip,
  signal,
}) => {
  skip(!succeeds('unshare --net ip link add lan type bridge'), 'needs root and iproute2');
  skip(!succeeds('type curl setpriv promtool && id prometheus'), "needs curl, setpriv and Debian's Prometheus");
  const project = new Project();
  onTestFinished(() => project.remove());
  await project.pack();
  // The services' users need the stand-ins and Node.js, which are below this directory.
  chmodSync(project.path(), 0o755);
  const steps = guideSteps();
  const scripts = [...steps.map(({ script }) => script), ...Object.values(CHECKS)];
  writeFileSync(project.path('guide.sh'), scripts.map((script) => `${script}\nprintf '\\0'\n`).join(''));

  const isolated = ['--pid', '--mount-proc', '--kill-child', join(import.meta.dirname, 'machines.sh')];
  const { stdout } = await promisify(execFile)('unshare', [...isolated, project.path(), process.execPath], {
    signal,
    killSignal: 'SIGKILL',
  }).catch((error) => expect.fail(error.message + error.stdout));

  const outputs = stdout.split('\0');
  for (const [i, { script, expected }] of steps.entries()) {
    for (const text of expected) expect(outputs[i], script).toContain(text);
  }
  expect(steps.find(({ script }) => script.includes('quorate restore'))?.expected).toEqual(['restored 1 key']);
  const outputOf = (check: keyof typeof CHECKS): string => outputs[scripts.indexOf(CHECKS[check])]!;
  expect(outputOf('backupToken')).toContain('no access to keys');
  expect(outputOf('laterWrite')).toContain('1 key');
  expect(outputOf('withoutKey')).toContain('encrypted');
  expect(outputOf('secrets').match(/^\S+\.(key|token) .*/gm)).toEqual(
    ['monitor.token', 'n1.key', 'root.token'].map((name) => `${name} quorate 600`),
  );
  expect(outputOf('rules')).toContain('QuorateBackupOverdue');
  expect(outputOf('events')).not.toContain('the certificate lacks');
  const { nodes, shards }: ClusterView = JSON.parse(outputOf('status'));
  expect(outputOf('restore')).toContain('restored-value');
  expect(nodes.map(({ id, workers }) => `${id}: ${workers?.length}`)).toEqual(['n1: 3', 'n2: 3', 'n4: 3']);
  expect(shards.map(({ members }) => members.map(({ node }) => node).sort())).toEqual(
    Array(3).fill(['n1', 'n2', 'n4']),
  );
});

it('systemd accepts the units', ({ skip }) => {
  skip(!succeeds('type systemd-analyze && unshare --mount true'), 'needs root and systemd');
  const project = new Project();
  onTestFinished(() => project.remove());
  mkdirSync(project.path('bin'));
  symlinkSync(PROGRAM, project.path('bin/quorate'));
  const units = 'quorate@.service quorate-backup.service';
  const script = `mount --bind ${project.path('bin')} /usr/local/sbin && systemd-analyze verify ${units} 2>&1`;
  const { status, stdout } = spawnSync('unshare', ['--mount', 'sh', '-c', script], { cwd: join(ROOT, 'deploy') });
  // An unknown setting only causes a warning.
  expect([status, String(stdout).match(/.*quorate.*/g)]).toEqual([0, null]);
});
