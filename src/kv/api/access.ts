/** What routes require of their callers. */

/** `authenticated` is any valid token. `monitor` routes change nothing and reveal no keys. `admin` includes both. */
export type Permission = 'authenticated' | 'monitor' | 'admin';
