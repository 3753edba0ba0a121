/** Errors that report corrupt LevelDB files. Retrying does not help. */
export class EngineCorruptError extends Error {
  readonly code = 'ENGINE_CORRUPT';
  readonly engine: string;

  constructor(engine: string, reason: string, options?: ErrorOptions) {
    super(`engine ${engine} is corrupt: ${reason}`, options);
    this.name = 'EngineCorruptError';
    this.engine = engine;
  }
}

/** Thrown by the file parsers in `recovery/`, and converted to `EngineCorruptError` by their caller. */
export class LevelFileError extends Error {
  constructor(file: string, reason: string, options?: ErrorOptions) {
    super(`${file}: ${reason}`, options);
    this.name = 'LevelFileError';
  }
}

/** Converts LevelDB's corruption error to `EngineCorruptError`. Returns other errors unchanged. */
export function mapCorruption(engine: string, error: unknown): unknown {
  if (!(error instanceof Error) || (error as NodeJS.ErrnoException).code !== 'LEVEL_CORRUPTION') return error;
  return new EngineCorruptError(engine, error.message, { cause: error });
}
