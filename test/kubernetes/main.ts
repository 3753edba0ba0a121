/** `npm run test:kubernetes`: operates the chart on Kubernetes while plain clients write. Exits with 1 if a step fails. */
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import manifest from '../../package.json' with { type: 'json' };
import { readFlags, someOf } from '../command-line.ts';
import { buildRelease, RELEASES } from '../e2e/upgrade/previous-release.ts';
import { Release } from './release.ts';
import { STEPS, type Step } from './steps.ts';

/** Well below the pods' grace period, which a pod would use up if it waited for peers that are stopping too. */
const MAX_UNINSTALL_MS = 30_000;
const MAX_PRINTED_FAILURES = 10;
/** The release that the step `upgrade` starts from. */
const PREVIOUS = '0.7.0';

const flags = readFlags(
  {
    script: 'test:kubernetes',
    about:
      'Upgrades, restarts, scales and restores the chart under load, in a new namespace of the current kubectl ' +
      'context. Without a context, starts a contained cluster on this machine.',
  },
  {
    steps: someOf('the steps to run', Object.keys(STEPS) as (keyof typeof STEPS)[]),
    image: { type: 'string', default: `quorate:${manifest.version}`, describe: 'an image that the cluster can pull' },
    'previous-image': { type: 'string', default: `quorate:${PREVIOUS}`, describe: `an image of release ${PREVIOUS}` },
    'print-previous-commit': { type: 'boolean', default: false, describe: `print the commit of ${PREVIOUS} and exit` },
    contained: { type: 'boolean', default: false, describe: 'start the contained cluster even if there is a context' },
  },
);

if (flags['print-previous-commit']) {
  console.log(RELEASES[PREVIOUS].commit);
  process.exit(0);
}

/** The sources and the build of the previous release, if the run starts from it. */
const previousDir = flags.steps.includes('upgrade')
  ? join((await buildRelease(RELEASES[PREVIOUS])).main!, '../../../..')
  : undefined;

let [passed, failed] = [0, 0];

function report(line: string, problems: readonly string[]): void {
  if (problems.length === 0) passed++;
  else failed++;
  console.log(`${problems.length === 0 ? 'ok    ' : 'FAILED'} ${line}`);
  for (const problem of problems.slice(0, MAX_PRINTED_FAILURES)) console.log(`         ${problem}`);
}

async function runStep(release: Release, name: string, step: Step): Promise<void> {
  const startMs = performance.now();
  await release.writer('start');
  await step.run(release, (await release.pods()).length);
  const { httpWrites, redisWrites, transactions, failures, unanswered, slowestMs } = await release.writer('stop');
  const seconds = Math.round((performance.now() - startMs) / 1_000);
  const { acknowledged, lost, appliedWithoutReply, violations } = await release.writer('audit');
  report(
    `${name}: ${seconds} s, ${httpWrites} HTTP and ${redisWrites} Redis writes (${transactions} transactions), ` +
      `${failures.length} failed, ${unanswered} met a closed Redis connection, slowest ${slowestMs} ms; ` +
      `${lost.length} of ${acknowledged} lost`,
    [
      ...lost.map((key) => `${key} was acknowledged and is lost`),
      ...violations,
      ...(transactions === 0 ? ['no transaction was committed'] : []),
      ...(httpWrites === 0 || redisWrites === 0 ? ['a protocol wrote nothing'] : []),
      ...(step.unplanned ? [] : [...appliedWithoutReply.map((key) => `${key} was set without a reply`), ...failures]),
    ],
  );
}

async function runInContext(context: string): Promise<number> {
  const release = new Release(flags.image);
  const logDir = join('.tmp/kubernetes-logs', release.namespace);
  console.log(`context ${context}, namespace ${release.namespace}, logs in ${logDir}`);
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => release.close().finally(() => process.exit(1)));
  let current = 'install';
  try {
    if (previousDir === undefined) await release.install(logDir);
    else await release.install(logDir, join(previousDir, 'deploy/helm'), flags['previous-image']);
    await release.whenHealthy(3);
    await release.whenLabelled();
    report(current, []);
    for (const name of flags.steps) {
      current = name;
      await runStep(release, name, STEPS[name]);
    }
    current = 'uninstall';
    const ms = await release.uninstall();
    report(`uninstall: ${Math.round(ms / 1_000)} s`, ms > MAX_UNINSTALL_MS ? ['the pods took too long to stop'] : []);
  } catch (error) {
    report(current, [String(error)]);
    console.log(await release.kubectl('get', 'pods,pvc').catch(String));
    console.log(await release.quorate('status').catch((failure) => failure.stdout || failure.message));
  } finally {
    await release.close();
  }
  console.log(`kubernetes: ${passed} passed, ${failed} failed`);
  return failed === 0 ? 0 : 1;
}

/** Runs this program again inside the contained cluster, where kubectl has a context. */
function runContained(): number {
  const command = [process.execPath, ...process.execArgv, import.meta.filename, `--steps=${flags.steps}`];
  const env = { ...process.env, KUBE_PREVIOUS: previousDir };
  return spawnSync(join(import.meta.dirname, 'cluster.sh'), command, { stdio: 'inherit', env }).status ?? 1;
}

const context = spawnSync('kubectl', ['config', 'current-context'], { encoding: 'utf8' });
process.exitCode = context.status !== 0 || flags.contained ? runContained() : await runInContext(context.stdout.trim());
