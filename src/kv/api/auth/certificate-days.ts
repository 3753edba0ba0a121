/** The lifetimes of certificates. */

export const DAY_MS = 86_400_000;

export const CERTIFICATE_DAYS = {
  authority: 3_650,
  /** Apple's systems reject server certificates that are valid for more than 825 days. */
  node: 730,
  /** With less time left, a certificate is reported and due for renewal. */
  warning: 30,
} as const;
