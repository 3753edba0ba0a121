/**
 * `quorate lock`: runs a command while holding a lock, and stops the command if the lock is lost.
 * `quorate lock-status`: shows who holds it.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { constants, hostname } from 'node:os';
import { isatty } from 'node:tty';
import type { Argv } from 'yargs';
import type { Lock, LockOptions, QuorateClient } from '../../../client/index.ts';
import { booleanOption, ENC_OPTION, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseDuration, parseKey } from '../../args/values.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { info, print } from '../../common/output.ts';
import { keyFields, plural, printable } from '../../render/format.ts';
import { withClient } from '../with-client.ts';

const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
const KILL_AFTER_MS = 1_000;

function signalCommand(child: ChildProcess, ownGroup: boolean, signal: NodeJS.Signals): void {
  if (process.platform === 'win32') {
    // Windows has no signals to forward. A script runs as a child of cmd.exe, so the whole tree has to be killed.
    if (child.kill(0)) spawnSync('taskkill', ['/f', '/t', '/pid', `${child.pid}`]);
    return void child.kill();
  }
  try {
    process.kill(ownGroup ? -child.pid! : child.pid!, signal);
  } catch {
    // It has already exited.
  }
}

/** Returns the command's exit code, or as a shell does 128 plus the signal that ended it. */
async function runHolding(lock: Lock, program: string, args: readonly string[]): Promise<number> {
  // A process group lets signals reach the command's children too, but would detach it from the terminal.
  const ownGroup = !isatty(0) && process.platform !== 'win32';
  const forward = (signal: NodeJS.Signals): void => {
    // A terminal sends Ctrl-C to the command itself.
    if (ownGroup || signal !== 'SIGINT') signalCommand(child, ownGroup, signal);
  };
  const stop = (): void => {
    forward('SIGTERM');
    setTimeout(forward, KILL_AFTER_MS, 'SIGKILL');
  };
  for (const signal of FORWARDED_SIGNALS) process.on(signal, forward);
  const env = { ...process.env, QUORATE_FENCING_TOKEN: `${lock.token}`, QUORATE_LOCK_VALUE: lock.value };
  const child = spawn(program, args, { stdio: 'inherit', env, detached: ownGroup });
  lock.signal.addEventListener('abort', stop);
  try {
    const [code, signal] = (await once(child, 'exit')) as [number | null, NodeJS.Signals];
    return code ?? 128 + constants.signals[signal];
  } catch (error) {
    throw new CliError(`cannot run ${program}: ${(error as NodeJS.ErrnoException).code}`);
  } finally {
    lock.signal.removeEventListener('abort', stop);
    for (const signal of FORWARDED_SIGNALS) process.off(signal, forward);
  }
}

/**
 * Like `client.withLock()`. If a signal arrives during the wait, leaves the queue and then lets the signal end the
 * process. Otherwise the lock would be granted to a dead process, and stay taken until its lease expires.
 */
async function runLocked(
  client: QuorateClient,
  name: Uint8Array,
  options: LockOptions,
  work: (lock: Lock) => Promise<number>,
): Promise<number> {
  const interrupted = new AbortController();
  const interrupt = (signal: NodeJS.Signals): void => interrupted.abort(signal);
  const stopListening = (): void => {
    for (const signal of FORWARDED_SIGNALS) process.off(signal, interrupt);
  };
  for (const signal of FORWARDED_SIGNALS) process.on(signal, interrupt);
  const start = (lock: Lock): Promise<number> => {
    // `work` adds its own listeners first, so that no signal meets the default handler.
    const running = work(lock);
    stopListening();
    return running;
  };
  try {
    return await client.withLock(name, start, { ...options, signal: interrupted.signal });
  } finally {
    stopListening();
    const { aborted, reason } = interrupted.signal;
    // As PID 1, the process ends through a listener, which a real signal would reach too late; see node/pid-1.ts.
    if (aborted && !process.emit(reason, reason)) process.kill(process.pid, reason);
  }
}

export const lockCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'lock <name>',
    'Run a command while holding a lock',
    (command) =>
      command
        .usage('Usage: $0 lock <name> [options] -- <command> [args..]')
        .strict(false)
        .strictOptions()
        .positional('name', { type: 'string', demandOption: true, describe: 'Key that stores the lock' })
        .option('enc', ENC_OPTION)
        .option('ttl', { ...valueOption('How long the lock outlives a crash'), default: '15s' })
        .option('wait', booleanOption('Wait for the lock (--no-wait fails if it is taken)', true))
        .option('max-wait', valueOption('Fail if the lock is still taken after this long'))
        .example('$0 lock locks/backup -- ./backup.sh', 'Run one backup at a time'),
    async (args) => {
      const name = parseKey(args.name, args.enc);
      const [, program, ...programArgs] = args._.map(String);
      if (!program) throw new UsageError('missing command: quorate lock NAME -- COMMAND');
      const maxWaitMs = args.maxWait === undefined ? undefined : parseDuration('--max-wait', args.maxWait);
      const options = {
        ttlMs: parseDuration('--ttl', args.ttl),
        waitMs: args.wait ? maxWaitMs : 0,
        holder: `${hostname()}:${process.pid}`,
        onQueued: () => process.stderr.isTTY && info(`waiting for lock ${printable(name)}`),
      };
      const work = (lock: Lock) => runHolding(lock, program, programArgs);
      const exitCode = await withHints({ conflict: 'the command was not run' }, () =>
        withClient(args, (client) => runLocked(client, name, options, work), { followRestore: true }),
      );
      if (exitCode !== 0) throw new CliError(`${program} exited with ${exitCode}`, exitCode);
    },
  );

/** Not a subcommand of `lock`, where any word is the name of a lock. */
export const lockStatusCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'lock-status <name>',
    'Show the holder of a lock and the number of waiters',
    (command) =>
      command
        .positional('name', { type: 'string', demandOption: true, describe: 'Key that stores the lock' })
        .option('enc', ENC_OPTION),
    async (args) => {
      const name = parseKey(args.name, args.enc);
      const lock = await withClient(args, (client) => client.inspectLock(name));
      if (lock === null) throw new CliError(`lock not held: ${printable(name)}`);
      const { holder, token, waiters } = lock;
      await print(args.output, { ...keyFields(name), holder, token: token?.toString() ?? null, waiters }, () => {
        const by = holder ? printable(Buffer.from(holder)) : '-';
        return `${printable(name)}  holder ${by}  token ${token ?? '-'}  ${plural(waiters, 'waiter')}`;
      });
    },
  );
