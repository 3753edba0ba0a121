/**
 * Follows docs/operators/production.md: runs its shell blocks as written on the release, and checks the output that it
 * shows. The three hosts and the admin host are network and mount namespaces; see `machines.sh`.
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

/** Commands that follow the guide, to check what it claims without showing it. */
const CHECKS = {
  backupToken: 'quorate del shop/greeting --token-file /etc/quorate-backup/backup.token 2>&1 || true',
  laterWrite: `quorate put shop/later 1
    isBackedUp() { quorate restore /var/backups/quorate --key-file backup.key --prefix shop/later --dry-run | grep '1 key'; }
    retry isBackedUp`,
  withoutKey: 'quorate backup verify /var/backups/quorate 2>&1 || true',
  secrets: 'ssh root@$HOST1 "cd /etc/quorate/certs; stat -c \'%n %U %a\' *"',
  rules: 'curl -fsS http://localhost:9090/api/v1/rules',
  events: 'quorate events --limit 1000',
  status: 'retry quorate status --strict -o json',
};

it('the production guide ends in a healthy cluster and a restored backup', async ({ skip, signal }) => {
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
    ['monitor.token', 'n1.key', 'n4.key', 'root.token'].map((name) => `${name} quorate 600`),
  );
  expect(outputOf('rules')).toContain('QuorateBackupOverdue');
  expect(outputOf('events')).not.toContain('the certificate lacks');
  const { nodes, shards }: ClusterView = JSON.parse(outputOf('status'));
  const hostOf = (id: string) => nodes.find((node) => node.id === id)!.peer.split(':')[0];
  expect(nodes).toHaveLength(6);
  expect(shards.map(({ members }) => new Set(members.map(({ node }) => hostOf(node))).size)).toEqual([3, 3]);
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
