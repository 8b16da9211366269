import { asCrypto, nodeCrypto } from '@libp2p/noise/crypto';
import { expect, test } from 'vitest';

// Bun uses WebAssembly for the sizes at which its peers use OpenSSL. WebAssembly works in chunks.
test('WebAssembly and OpenSSL agree on messages of noise up to the largest size', () => {
  const [key, nonce, ad] = [Buffer.alloc(32, 'key'), Buffer.alloc(12, 'nonce'), new Uint8Array()];
  const sizes = [512, 1024, 4096, 65_024].flatMap((size) => [size - 17, size - 16, size - 1, size, size + 1]);
  for (const size of [...sizes, 65_519]) {
    const plaintext = Buffer.alloc(size, 'kvorum1');
    const sealed = Buffer.from(nodeCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, ad, key).subarray());
    expect(sealed.equals(asCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, ad, key).subarray()), `${size}`).toBe(true);
    expect(plaintext.equals(asCrypto.chaCha20Poly1305Decrypt(sealed, nonce, ad, key).subarray()), `${size}`).toBe(true);
  }
});
