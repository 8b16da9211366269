/** The classes in the script of `kvorum start` behave as those of the source. */
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';

import { withPlainFields } from '../../scripts/plain-fields.ts';

test.each([
  {
    name: 'fields, methods, accessors and static members',
    source: `class A {
      static #made = 0;
      #n = ++A.#made;
      get #twice() { return 2 * this.#n; }
      #sum(other) { return this.#twice + (other?.#n ?? 0); }
      run(other) { return this.#sum(other); }
    }
    new A().run(new A())`,
    result: 4,
  },
  {
    name: 'the same name in a class, its subclasses and a public member',
    source: `class A { n = 'p'; #n = 'a'; #f() { return this.#n; } a() { return this.#f(); } }
    class B extends A { #n = 'b'; #f() { return this.#n; } b() { return this.#f(); } }
    const c = new (class extends B { #n = 'c'; c() { return this.#n; } })();
    c.n + c.a() + c.b() + c.c()`,
    result: 'pabc',
  },
  {
    name: 'an inner class that reads a field of the outer subclass',
    source: `class A extends Object { #n = 1; inner() { const a = this; return new (class { #m = 2; n = a.#n + this.#m; })(); } }
    new A().inner().n`,
    result: 3,
  },
  {
    name: 'a check for a private field',
    source: `class A { #n; static has(value) { return #n in value; } } \`\${A.has(new A())} \${A.has({})}\``,
    result: 'true false',
  },
  {
    name: 'texts and comments with a number sign, behind characters outside ASCII',
    source: `class A { /* µ 😀 #n */ #n = 'é#n'; run() { return this.#n; } } new A().run()`,
    result: 'é#n',
  },
])('plain fields keep the meaning of $name', ({ source, result }) => {
  const plain = withPlainFields(source);
  expect(plain).not.toMatch(/\.#|#n in/);
  expect([runInNewContext(source), runInNewContext(plain)]).toEqual([result, result]);
});
