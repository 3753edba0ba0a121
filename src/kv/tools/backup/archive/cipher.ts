/**
 * Checksums and authenticated encryption of backup files. Each backup has its own key, and a file's name is
 * authenticated with its content, so no file can take the place of another.
 *
 *   key    := HKDF-SHA-256(secret, salt = backup id, info = "quorate-backup")
 *   sealed := nonce:12 ciphertext tag:16
 */
import { createCipheriv, createDecipheriv, createHash, hkdfSync, randomBytes } from 'node:crypto';

export const CIPHER = 'aes-256-gcm';
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

export const sha256 = (data: Buffer | string): string => createHash('sha256').update(data).digest('hex');

export const newBackupId = (): string => randomBytes(8).toString('hex');

export class Cipher {
  readonly #key: Buffer;

  constructor(secret: Buffer, backupId: string) {
    this.#key = Buffer.from(hkdfSync('sha256', secret, backupId, 'quorate-backup', 32));
  }

  seal(name: string, plain: Buffer): Buffer {
    const nonce = randomBytes(NONCE_BYTES);
    const cipher = createCipheriv(CIPHER, this.#key, nonce).setAAD(Buffer.from(name));
    return Buffer.concat([nonce, cipher.update(plain), cipher.final(), cipher.getAuthTag()]);
  }

  /** Returns null if the key or the name is wrong, or the bytes were changed. */
  open(name: string, sealed: Buffer): Buffer | null {
    if (sealed.length < NONCE_BYTES + TAG_BYTES) return null;
    const decipher = createDecipheriv(CIPHER, this.#key, sealed.subarray(0, NONCE_BYTES));
    decipher.setAAD(Buffer.from(name)).setAuthTag(sealed.subarray(-TAG_BYTES));
    const plain = decipher.update(sealed.subarray(NONCE_BYTES, -TAG_BYTES));
    try {
      decipher.final();
      return plain;
    } catch {
      return null;
    }
  }
}
