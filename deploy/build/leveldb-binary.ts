/** Where the binary of the patched LevelDB is kept. This is part of both `compile.js` and `level.cjs`. */
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { homedir } from 'node:os';
import { join } from 'node:path';

/** A hash of the C++ sources and of the script that compiles them. The build fills it in. */
declare const SOURCE_HASH: string;

const LIBC = existsSync('/etc/alpine-release') ? 'musl' : 'glibc';
const NAME = `${process.platform}-${process.arch}/classic-level.${LIBC}.node`;

/** @param directory `dist/leveldb` of the package */
export const packagedBinary = (directory: string): string => join(directory, 'prebuilds', NAME);

/** For a user who cannot write to the package. systemd sets `CACHE_DIRECTORY` for a unit with `CacheDirectory=`. */
export function cachedBinary(): string {
  const { CACHE_DIRECTORY, XDG_CACHE_HOME } = process.env;
  const cache = CACHE_DIRECTORY?.split(':')[0] || join(XDG_CACHE_HOME || join(homedir(), '.cache'), 'quorate');
  return join(cache, `leveldb-${SOURCE_HASH}`, NAME);
}

/** Loads the package's binary, or else the cached one. Fails with the code `MODULE_NOT_FOUND` if there is neither. */
export function loadBinary(directory: string): unknown {
  const load = createRequire(join(directory, 'level.cjs'));
  try {
    return load(packagedBinary(directory));
  } catch (error) {
    if (!existsSync(cachedBinary())) throw error;
    return load(cachedBinary());
  }
}
