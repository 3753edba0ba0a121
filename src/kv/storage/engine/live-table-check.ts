/** Checks the tables of an open database, whose compactions may delete them at any moment. */
import type { TableFile } from './compression-ratio.ts';
import { EngineCorruptError, LevelFileError } from './errors.ts';

/**
 * @param tables lists the tables that the engine uses at the time of the call
 * @param check resolves to false to skip the remaining tables
 * @throws EngineCorruptError if `check` rejects with a `LevelFileError`
 */
export async function checkLiveTables(
  engine: string,
  tables: () => readonly TableFile[],
  check: (table: TableFile) => Promise<unknown>,
): Promise<void> {
  for (const table of tables()) {
    try {
      if ((await check(table)) === false) return;
    } catch (error) {
      if (!(error instanceof LevelFileError)) throw error;
      if (error.reason === LevelFileError.MISSING && !tables().some(({ path }) => path === table.path)) continue;
      throw new EngineCorruptError(engine, error.message, { cause: error });
    }
  }
}
