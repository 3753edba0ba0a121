/** Maps errors to an exit code and a one-line message with a hint on what to do. */
import type { ErrorCode, QuorateError } from '../../client/index.ts';

export const ExitCode = { Ok: 0, Failed: 1, Usage: 2, OutcomeUnknown: 3 } as const;
export type ExitCode = (typeof ExitCode)[keyof typeof ExitCode];

export class CliError extends Error {
  override readonly name: string = 'CliError';
  readonly exitCode: number;

  constructor(line: string, exitCode: number = ExitCode.Failed) {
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

/** The command would work with another first operand, and perhaps more flags. The program prints that command line. */
export class WrongOperand extends CliError {
  readonly given: string;
  readonly replacement: string;
  readonly moreFlags: readonly string[];

  constructor(line: string, given: string, replacement: string, moreFlags: readonly string[]) {
    super(line);
    this.given = given;
    this.replacement = replacement;
    this.moreFlags = moreFlags;
  }
}

function hintOf(error: QuorateError): string {
  switch (error.code) {
    case 'unavailable':
      if (error.status === 0 && !error.retryable) return 'check --endpoints and --ca (or QUORATE_CA)';
      return error.status === 0
        ? "check --endpoints, or start a cluster with 'quorate dev'"
        : "retry, or see 'quorate status'";
    case 'unauthenticated':
      return 'pass a valid token with --token-file or QUORATE_TOKEN';
    case 'wrong_cluster':
      return 'check --endpoints, or choose a cluster with --cluster-id';
    case 'no_leader':
    case 'slot_moving':
      return "nothing was changed; retry, or see 'quorate status'";
    case 'overloaded':
      return 'nothing was changed; retry later';
    case 'outcome_unknown':
      return 'check the result before retrying';
    case 'quota_exceeded':
      return "delete keys, or see 'quorate quota list'";
    case 'cursor_expired':
      return 'start again with --initial';
    case 'conflict':
      return "see 'quorate reshard status'";
    default:
      return '';
  }
}

// `instanceof` would require loading the client even for a usage error.
const isQuorateError = (error: Error): error is QuorateError =>
  error.name === 'QuorateError' || error.name === 'OutcomeUnknown';

/** A malformed request is a usage error even if only the server detects it. */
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

/** Runs `call`, adding a command-specific hint to errors with the given codes. These never count as usage errors. */
export async function withHints<T>(hints: Partial<Record<ErrorCode, string>>, call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (error) {
    if (!(error instanceof Error && isQuorateError(error))) throw error;
    const hint = hints[error.code];
    // An unreachable cluster gets the same hint for every command.
    const unreachable = error.code === 'unavailable' && error.status === 0;
    if (hint === undefined || unreachable) throw error;
    throw new CliError(
      `${error.detail}; ${hint}`,
      error.code === 'outcome_unknown' ? ExitCode.OutcomeUnknown : ExitCode.Failed,
    );
  }
}

/** A key write conflicts only when an idempotency key is reused for a different request. */
export const WRITE_HINTS: Partial<Record<ErrorCode, string>> = { conflict: 'use a different --idempotency-key' };

/** Removes line breaks and control characters, since a message may quote a server response. */
const oneLine = (text: string): string => text.replaceAll(/\s*[\n\r]\s*/g, ' ').replaceAll(/\p{Cc}/gu, '?');

/** Hints for system errors at node startup. */
const SYSTEM_HINTS: Readonly<Record<string, string>> = {
  EADDRINUSE: 'stop the process using that port, or change listen.http, listen.peer or listen.redis',
  EADDRNOTAVAIL: 'set listen.http, listen.peer and listen.redis to addresses of this host',
  EMFILE: 'raise the open file limit (ulimit -n)',
  EACCES: 'check permissions, or use a different path or port',
};

function systemHint(error: Error): string {
  const hint = 'code' in error && typeof error.code === 'string' ? SYSTEM_HINTS[error.code] : undefined;
  return hint === undefined ? '' : `; ${hint}`;
}

export function describeError(error: unknown): { readonly exitCode: number; readonly line: string } {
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

/** Changes the message of an error and keeps its exit code. */
export function reworded(error: unknown, reword: (line: string) => string): CliError {
  const { line, exitCode } = describeError(error);
  return new CliError(reword(line), exitCode);
}
