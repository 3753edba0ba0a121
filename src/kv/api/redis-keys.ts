/** Where the keys of the Redis protocol are stored. See docs/redis.md. */
export const REDIS_DATABASES = 16;

const PREFIXES = Array.from({ length: REDIS_DATABASES }, (_, database) => `redis/${database}/`);

/** Returns what precedes every key of a database, which must be below `REDIS_DATABASES`. */
export const databasePrefix = (database: number): string => PREFIXES[database]!;
