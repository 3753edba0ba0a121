/** Where the keys of the Redis protocol are stored. See docs/redis.md. */
export const REDIS_DATABASES = 16;
export const REDIS_PREFIX = 'redis/';

const PREFIXES = Array.from({ length: REDIS_DATABASES }, (_, database) => `${REDIS_PREFIX}${database}/`);

/** Returns what precedes every key of a database, which must be below `REDIS_DATABASES`. */
export const databasePrefix = (database: number): string => PREFIXES[database]!;
