/** Chooses the storage for a location given on the command line. */
import { isAbsolute } from 'node:path';
import { DirectoryTarget } from './directory-target.ts';
import { BackupError, type Storage } from './target.ts';

/** Opens a directory or `s3://bucket/path`, without accessing it yet. */
export async function openTarget(location: string, env: NodeJS.ProcessEnv = process.env): Promise<Storage> {
  if (location.startsWith('s3://')) return new (await import('./s3-target.ts')).S3Target(location, env);
  // On Windows, `C://backups` is an absolute path, and not a URL.
  if (location === '' || (/^[a-z][a-z0-9+.-]*:\/\//i.test(location) && !isAbsolute(location))) {
    throw new BackupError(`${JSON.stringify(location)} is neither a directory nor s3://bucket/path`);
  }
  return new DirectoryTarget(location);
}
