/**
 * How a command ends: 0 done, 1 refused or failed, 2 wrong usage, 3 outcome unknown; and one line on stderr that says why and
 * what to do.
 */
import type { ErrorCode, QuorateError } from '../../client/index.js';

export const ExitCode = { Ok: 0, Failed: 1, Usage: 2, OutcomeUnknown: 3 } as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

export class CliError extends Error {
  override readonly name: string = 'CliError';
  readonly exitCode: ExitCode;

  constructor(line: string, exitCode: ExitCode = ExitCode.Failed) {
    super(line);
    this.exitCode = exitCode;
  }
}

export class UsageError extends CliError {
  override readonly name = 'UsageError';

  constructor(line: string) {
    super(line, ExitCode.Usage);
  }
}

function hintOf(error: QuorateError): string {
  switch (error.code) {
    case 'unavailable':
      return error.status === 0
        ? "start a cluster with 'quorate dev', or name a running one with --endpoints"
        : "try again; 'quorate status' tells more";
    case 'no_leader':
    case 'slot_moving':
      return "nothing was changed, try again; 'quorate status' tells more";
    case 'overloaded':
      return 'nothing was changed, try again later';
    case 'outcome_unknown':
      return 'look before you try again';
    case 'conflict':
      return "'quorate reshard status' shows what is in progress";
    default:
      return '';
  }
}

// By name, not by class: the class comes with the client, which a wrong flag should not have to load.
const isQuorateError = (error: Error): error is QuorateError =>
  error.name === 'QuorateError' || error.name === 'OutcomeUnknown';

/** What client or node call malformed was wrong on the command line: it would be refused at any time, by any cluster. */
function exitCodeOf({ code }: QuorateError): ExitCode {
  switch (code) {
    case 'outcome_unknown':
      return ExitCode.OutcomeUnknown;
    case 'invalid_key':
    case 'invalid_argument':
    case 'invalid_body':
    case 'key_too_large':
      return ExitCode.Usage;
    default:
      return ExitCode.Failed;
  }
}

/**
 * Says what to do in a command's own words where a node refuses the call with one of these codes. There is something to do
 * about the cluster then, so it is no wrong usage.
 */
export async function withHints<T>(hints: Partial<Record<ErrorCode, string>>, call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    if (!(error instanceof Error && isQuorateError(error))) throw error;
    const hint = hints[error.code];
    // Where nobody answers at all, what to do is the same for all commands.
    const unreachable = error.code === 'unavailable' && error.status === 0;
    if (hint === undefined || unreachable) throw error;
    throw new CliError(
      `${error.detail}; ${hint}`,
      error.code === 'outcome_unknown' ? ExitCode.OutcomeUnknown : ExitCode.Failed,
    );
  }
}

/** Of writes: on a key nothing else is in conflict. */
export const WRITE_HINTS: Partial<Record<ErrorCode, string>> = { conflict: 'give another --idempotency-key' };

/** Joined lines and no control characters: details may quote what a server sent. */
const oneLine = (text: string): string => text.replaceAll(/\s*[\n\r]\s*/g, ' ').replaceAll(/\p{Cc}/gu, '?');

/** What to do where the system refuses a node something, by its code. */
const SYSTEM_HINTS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'another program listens there: end it, or set listen.http and listen.peer',
  EADDRNOTAVAIL: 'this machine has no such address: set listen.http and listen.peer',
  EACCES: 'run it as a user who may do that, or name another place',
};

function systemHint(error: Error): string {
  const hint = 'code' in error && typeof error.code === 'string' ? SYSTEM_HINTS[error.code] : undefined;
  return hint === undefined ? '' : `; ${hint}`;
}

export function describeError(error: unknown): { readonly exitCode: ExitCode; readonly line: string } {
  if (!(error instanceof Error)) return { exitCode: ExitCode.Failed, line: oneLine(String(error)) };
  if (error instanceof CliError) return { exitCode: error.exitCode, line: oneLine(error.message) };
  if (!isQuorateError(error))
    return { exitCode: ExitCode.Failed, line: oneLine(`${error.message}${systemHint(error)}`) };
  const hint = hintOf(error);
  return {
    exitCode: exitCodeOf(error),
    line: oneLine(hint === '' ? error.detail : `${error.detail}; ${hint}`),
  };
}
