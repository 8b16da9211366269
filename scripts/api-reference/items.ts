/** Describes a declaration for the reference: its signatures, its public members, its bases. */
import type { ClassElement, Expression, Function, Node, Span, TSMethodSignature, TSSignature } from 'oxc-parser';

import type { DocComment } from './doc-comment.ts';
import type { Declaration, DeclaringNode, Source } from './sources.ts';

/** Signatures that are longer get a line for each parameter. */
const COLUMNS = 100;
/** A constant without a type shows its value, unless that is a whole table. */
const MAX_VALUE_LENGTH = 300;

/** Code, and the declarations of the project that it names. */
export interface Snippet {
  readonly text: string;
  readonly references: ReadonlyMap<string, Declaration>;
}

export interface Signature {
  readonly code: Snippet;
  readonly doc: DocComment;
}

export interface Field {
  /** Ends with `?` if the field is optional. */
  readonly name: string;
  readonly type: Snippet;
  readonly doc: DocComment;
}

export interface Method {
  readonly name: string;
  readonly overloads: Signature[];
}

export interface Item {
  readonly declaration: Declaration;
  readonly isFunction: boolean;
  readonly signatures: readonly Signature[];
  readonly fields: readonly Field[];
  readonly methods: readonly Method[];
  /** Bases whose members are not among `fields` and `methods`. */
  readonly bases: readonly Snippet[];
}

export interface ItemOptions {
  /** The exported name, which may differ from the declared one. */
  readonly name: string;
  /** Whether a class is exported with its constructor and its static members. */
  readonly isValue: boolean;
  /** Whether a base has a description of its own. Members of other bases are listed as own ones. */
  readonly isExported: (base: Declaration) => boolean;
}

export function describe(declaration: Declaration, options: ItemOptions): Item {
  const { source, parts } = declaration;
  const fields = new Map<string, Field>();
  const methods = new Map<string, Method>();
  const bases: Snippet[] = [];
  const collect = (owner: Declaration): void => {
    const overridden = new Set([...fields.keys(), ...methods.keys()]);
    for (const { node } of owner.parts) {
      for (const member of membersOf(node, owner.source, options)) {
        const key = member.name.replace(/\?$/u, '');
        if (overridden.has(key)) continue;
        if ('type' in member) fields.set(key, member);
        else if (methods.has(key)) methods.get(key)!.overloads.push(...member.overloads);
        else methods.set(key, member);
      }
      for (const base of basesOf(node, owner.source)) {
        const plain = base.references.get(base.text);
        if (plain !== undefined && !options.isExported(plain) && plain.parts.every(hasMembers)) collect(plain);
        else bases.push(base);
      }
    }
  };
  collect(declaration);
  return {
    declaration,
    isFunction: parts.some(({ node }) => node.type === 'FunctionDeclaration' || node.type === 'TSDeclareFunction'),
    signatures: parts.map(({ node, doc }) => ({ code: headOf(node, source, options.name), doc })),
    fields: [...fields.values()],
    methods: [...methods.values()],
    bases,
  };
}

/** All declarations that the description of an item names. */
export function referencesOf({ signatures, fields, methods, bases }: Item): Declaration[] {
  const all = [...signatures, ...methods.flatMap(({ overloads }) => overloads)].map(({ code }) => code);
  return [...all, ...fields.map(({ type }) => type), ...bases].flatMap(({ references }) => [...references.values()]);
}

function hasMembers({ node }: { readonly node: DeclaringNode }): boolean {
  return node.type === 'TSInterfaceDeclaration' || node.type === 'ClassDeclaration';
}

/** The declaration without its members and without an implementation. */
function headOf(node: DeclaringNode, source: Source, name: string): Snippet {
  if (node.type === 'VariableDeclarator') {
    const type = node.id.typeAnnotation;
    const value = ` = ${codeOf(node.init, source)}`;
    const shown = codeOf(type, source) || (value.length <= MAX_VALUE_LENGTH ? value : '');
    return snippet(`const ${name}${shown}`, [type], source);
  }
  const generic = `${name}${codeOf(node.typeParameters, source)}`;
  if (node.type === 'TSTypeAliasDeclaration') {
    return snippet(`type ${name}${source.code({ start: node.id.end, end: node.end })}`, [node], source);
  }
  if (node.type === 'TSInterfaceDeclaration') return snippet(`interface ${generic}`, [node.typeParameters], source);
  if ('superClass' in node) return snippet(`class ${generic}`, [node.typeParameters], source);
  return callOf(`function ${name}`, node, source);
}

function basesOf(node: DeclaringNode, source: Source): Snippet[] {
  if (node.type === 'TSInterfaceDeclaration')
    return node.extends.map((base) => snippet(source.code(base), [base], source));
  if (node.type !== 'ClassDeclaration' || node.superClass === null) return [];
  return [namedType(node.superClass, node.superTypeArguments, source)];
}

function membersOf(node: DeclaringNode, source: Source, options: ItemOptions): (Field | Method)[] {
  if (node.type !== 'TSInterfaceDeclaration' && node.type !== 'ClassDeclaration') return [];
  const all: readonly (ClassElement | TSSignature)[] = node.body.body;
  return all.flatMap((member, index) => {
    const previous = all[index - 1];
    const implementsOverloads =
      member.type === 'MethodDefinition' &&
      member.value.body !== null &&
      previous?.type === 'MethodDefinition' &&
      previous.value.body === null;
    return implementsOverloads ? [] : (memberOf(member, source, options) ?? []);
  });
}

/** Null for a member that users cannot call or read. */
function memberOf(member: ClassElement | TSSignature, source: Source, options: ItemOptions): Field | Method | null {
  const doc = source.docOf(member);
  if (doc.isInternal || member.type === 'StaticBlock') return null;
  if (member.type === 'TSIndexSignature') {
    const name = `[${member.parameters.map((each) => source.code(each)).join(', ')}]`;
    return { name, type: typeOf(member.typeAnnotation, source), doc };
  }
  if (!('key' in member))
    return { name: '()', overloads: [{ code: snippet(source.code(member), [member], source), doc }] };
  const isStatic = 'static' in member && member.static;
  const isConstructor = 'kind' in member && member.kind === 'constructor';
  const isHidden = member.key.type === 'PrivateIdentifier' || (member.accessibility ?? 'public') !== 'public';
  if (isHidden || ((isStatic || isConstructor) && !options.isValue)) return null;
  const key = member.computed ? `[${source.code(member.key)}]` : source.code(member.key);
  const name = member.optional === true ? `${key}?` : key;
  if (!('kind' in member)) {
    const initial = 'value' in member ? member.value : null;
    const type = member.typeAnnotation ? typeOf(member.typeAnnotation, source) : typeOfValue(initial, source);
    // The `?` of the name says the same.
    const text = name.endsWith('?') ? type.text.replace(/ \| undefined$/u, '') : type.text;
    return { name, type: { ...type, text }, doc };
  }
  const call = member.type === 'TSMethodSignature' ? member : member.value;
  if (member.kind === 'set') return null;
  if (member.kind === 'get') return { name, type: typeOf(call.returnType, source), doc };
  const head = isConstructor ? `new ${options.name}` : `${isStatic ? 'static ' : ''}${name}`;
  return { name: key, overloads: [{ code: callOf(head, call, source), doc }] };
}

function typeOf(annotation: (Span & { readonly typeAnnotation: Node }) | null | undefined, source: Source): Snippet {
  const text = codeOf(annotation?.typeAnnotation, source)
    .replaceAll(/\/\*\*.*?\*\/|\breadonly (?=\w+\??:)/gsu, '')
    .replaceAll(/\s+/gu, ' ');
  return snippet(text.replace(/^\| /u, ''), [annotation], source);
}

/** Type of a field that has an initial value instead of an annotation. */
function typeOfValue(value: Expression | null, source: Source): Snippet {
  if (value?.type === 'Literal') return snippet(typeof value.value, [], source);
  if (value?.type === 'NewExpression') return namedType(value.callee, value.typeArguments, source);
  return snippet(codeOf(value, source), [], source);
}

/** Type of the instances of a class that an expression names. */
function namedType(name: Expression, typeArguments: Span | null | undefined, source: Source): Snippet {
  const text = source.code(name) + codeOf(typeArguments, source);
  return snippet(text, [{ type: 'TSTypeReference', typeName: name }, typeArguments], source);
}

/** A signature as callers see it: a default value makes its parameter optional. */
function callOf(head: string, call: Function | TSMethodSignature, source: Source): Snippet {
  const types: unknown[] = [call.typeParameters, call.returnType];
  const parameters = call.params.map((parameter) => {
    const hasDefault = parameter.type === 'AssignmentPattern';
    const bound = hasDefault ? parameter.left : parameter;
    if (bound.type === 'TSParameterProperty') throw new Error(`${source.file} has a parameter property`);
    types.push(bound.typeAnnotation);
    if (bound.type === 'RestElement') return source.code(bound);
    // An implementation calls its options `given` until it has checked them.
    const name = bound.type === 'Identifier' && bound.name !== 'given' ? bound.name : 'options';
    if (hasDefault && !bound.typeAnnotation) return source.code(parameter);
    // The types of the parser know no optional parameters.
    const isOptional = hasDefault || (bound.optional as boolean | undefined) === true;
    return `${name}${isOptional ? '?' : ''}${codeOf(bound.typeAnnotation, source)}`;
  });
  const [before, after] = [`${head}${codeOf(call.typeParameters, source)}(`, `)${codeOf(call.returnType, source)}`];
  const line = `${before}${parameters.join(', ')}${after}`;
  const lines = `${before}\n${parameters.map((each) => `  ${each.replaceAll('\n', '\n  ')},\n`).join('')}${after}`;
  return snippet(line.length <= COLUMNS || parameters.length === 0 ? line : lines, types, source);
}

function codeOf(span: Span | null | undefined, source: Source): string {
  return span ? source.code(span) : '';
}

function snippet(text: string, nodes: readonly unknown[], source: Source): Snippet {
  const references = new Map<string, Declaration>();
  for (const name of typeNamesIn(nodes)) {
    const declaration = source.resolve(name);
    if (declaration !== null) references.set(name, declaration);
  }
  return { text, references };
}

function* typeNamesIn(value: unknown): Generator<string> {
  if (typeof value !== 'object' || value === null) return;
  const node = value as Node;
  if (node.type === 'TSTypeReference' && node.typeName.type === 'Identifier') yield node.typeName.name;
  if (node.type === 'TSTypeQuery' && node.exprName.type === 'Identifier') yield node.exprName.name;
  if (node.type === 'TSInterfaceHeritage' && node.expression.type === 'Identifier') yield node.expression.name;
  for (const child of Object.values(value)) yield* typeNamesIn(child);
}
