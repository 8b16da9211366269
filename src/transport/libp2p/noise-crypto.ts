/**
 * Cryptography of noise as in libp2p, except that OpenSSL gets a key object, made once per key,
 * instead of the key's bytes. Node wraps bytes in a key object for every message, which took 14 of
 * the 22 µs of a message of 3 KB (Node 24.21). With key objects OpenSSL is faster from a few
 * hundred bytes on.
 */
import { createSecretKey, getCiphers, type KeyObject } from 'node:crypto';
import type { ICryptoInterface } from '@libp2p/noise';
import { asCrypto, defaultCrypto, nodeCrypto } from '@libp2p/noise/crypto';

/**
 * Minimum size for OpenSSL. libp2p's WebAssembly takes 4 µs for 300 bytes and 10 µs for 1,000;
 * OpenSSL takes 6.5 µs for both. Bun lacks the cipher, so WebAssembly takes all sizes there.
 */
const OPENSSL_FROM_BYTES = getCiphers().includes('chacha20-poly1305') ? 500 : Infinity;

const keys = new WeakMap<Uint8Array, KeyObject>();

/**
 * Returns the key object of a key. A session has two keys, and noise passes the same array with
 * every message.
 */
function keyObject(key: Uint8Array): Uint8Array {
  const object = keys.getOrInsertComputed(key, createSecretKey);
  // libp2p passes the key on to createCipheriv, which accepts both; its type allows only bytes.
  return object as unknown as Uint8Array;
}

export const noiseCrypto: ICryptoInterface = {
  ...defaultCrypto,
  chaCha20Poly1305Encrypt(plaintext, nonce, ad, key) {
    if (plaintext.byteLength < OPENSSL_FROM_BYTES) return asCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, ad, key);
    return nodeCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, ad, keyObject(key));
  },
  chaCha20Poly1305Decrypt(ciphertext, nonce, ad, key, dst) {
    if (ciphertext.byteLength < OPENSSL_FROM_BYTES) {
      return asCrypto.chaCha20Poly1305Decrypt(ciphertext, nonce, ad, key, dst);
    }
    return nodeCrypto.chaCha20Poly1305Decrypt(ciphertext, nonce, ad, keyObject(key), dst);
  },
};
