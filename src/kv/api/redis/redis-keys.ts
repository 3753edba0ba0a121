/** Where the keys of the Redis protocol are stored. See docs/redis.md. */
export const REDIS_DATABASES = 16;
export const REDIS_PREFIX = 'redis/';
/** The feature level from which a write sends only the bytes of a value that it changes. */
export const SPLICE_LEVEL = 5;

const PREFIXES = Array.from({ length: REDIS_DATABASES }, (_, database) => `${REDIS_PREFIX}${database}/`);

/** Returns what precedes every key of a database, which must be below `REDIS_DATABASES`. */
export const databasePrefix = (database: number): string => PREFIXES[database]!;
