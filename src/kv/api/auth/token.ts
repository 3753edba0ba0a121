/** The format of generated bearer tokens. The fixed prefix lets secret scanners and log filters recognize them. */

export const TOKEN_BYTES = 32;

/** @param random `TOKEN_BYTES` bytes from a cryptographic generator */
export const formatToken = (random: Buffer): string => `qrt_${random.toString('base64url')}`;

export const isGeneratedToken = (text: string): boolean => /^qrt_[\w-]{43}$/.test(text);

/** Prepares client input for a log, in case a token was put in a URL or a name by mistake, whole or in part. */
export const withoutTokens = (text: string): string => text.replace(/qrt_[\w-]{16,}/g, '[token]');

/** A copy of the controller's `tokenId`, for modules that must not load the controller. */
export const idOfHash = (hash: string): string => hash.slice(0, 16);
