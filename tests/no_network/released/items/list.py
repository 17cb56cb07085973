"""Prints the released items of a source tree of RustBalance as Rust, one line for each item.

    list.py TREE LIST

`scripts/list-items` calls this program. It parses the tree and never builds it. A line is
`item!("NAME" CODE);`, and CODE compiles for as long as a program can use the item as the tree has
it. All cargo features count as on. Released are:

* the documented items of the crate root and the types that they expose, with their methods;
* the fields and variants of the hidden types in LIST, which has the earlier releases;
* the paths of the types that those lines mention.

A hidden item that has a line in LIST gets no second one: what it has gained since is not released.
"""

import re
import sys
import tomllib
from itertools import accumulate
from pathlib import Path

import tree_sitter
import tree_sitter_rust

PARSER = tree_sitter.Parser(tree_sitter.Language(tree_sitter_rust.language()))
TYPES = ("struct_item", "enum_item", "type_item", "trait_item")
VALUES = ("function_item", "const_item", "static_item")
HIDDEN = "#[doc(hidden)]"
DERIVED = {
    "Debug": "std::fmt::Debug", "Hash": "std::hash::Hash", "Error": "std::error::Error",
    "Serialize": "serde::Serialize", "Deserialize": "for<'de> serde::Deserialize<'de>",
    "Parser": "clap::Parser", "Args": "clap::Args", "Subcommand": "clap::Subcommand",
    "ValueEnum": "clap::ValueEnum", "ToSchema": "utoipa::ToSchema",
    "IntoParams": "utoipa::IntoParams", "Zeroize": "zeroize::Zeroize",
    "ZeroizeOnDrop": "zeroize::ZeroizeOnDrop",
}
# The library's macros that make public items, and what they make.
MACROS = [(r"counter!\((?:\s*///.*)*\s*(\w+),\s*(\w+),\s*\w+\s*\);",
           r"pub fn \1(&self) {} pub fn \2(&self) -> u64 {}"),
          (r"(?ms)^    counters! \{(.*?)^    \}", lambda found: re.sub(
              r"(\w+) => (\w+);", r"pub fn \1(&self) {} pub fn \2(&self) -> u64 {}", found[1])),
          (r"(?ms)^pin_project! \{(.*?)^\}", r"\1"),
          (r"(?ms)^openraft::declare_raft_types!\(.*?(pub )?(\w+):\n.*?^\);", r"\1struct \2(());"),
          (r"(?ms)^defaults! \{(.*?)^\}", lambda found: "".join(
              f"impl Default for {name} {{}}" for name in re.findall(r"(?m)^    (\w+) =", found[1])))]


class Unnameable(Exception):
    """A signature has a type without a public path."""


def text(node):
    return " ".join(node.text.decode().split())


def field(node, name):
    return node.child_by_field_name(name)


def is_public(node):
    return any(child.type == "visibility_modifier" and text(child) == "pub" for child in node.children)


def holds(condition):
    """Whether a `cfg` holds for a program that has all features."""
    if inner := re.fullmatch(r"not\((.*)\)", condition):
        return not holds(inner[1])
    if inner := re.fullmatch(r"(any|all)\((.*)\)", condition):
        return {"any": any, "all": all}[inner[1]](map(holds, inner[2].split(", ")))
    return condition not in ("test", "doc", "loom", "fuzzing")


def members(body):
    """The children of a node that are compiled, each with its attributes."""
    attributes = ""
    for node in body.named_children if body else []:
        if node.type == "attribute_item":
            attributes += text(node)
        elif not node.type.endswith("comment"):
            if all(map(holds, re.findall(r"#\[cfg\((.*?)\)\]", attributes))):
                yield node, attributes
            attributes = ""


class Item:
    """A module, a type or a value. `paths` are its public paths, the shortest first."""

    def __init__(self, node, attributes, parent):
        self.node, self.attributes, self.parent = node, attributes, parent
        self.paths, self.names, self.globs, self.impls = [], {}, [], []
        self.is_module = node is None or node.type == "mod_item"


class Library:
    """The modules of all crates, and the paths between them."""

    def __init__(self, tree):
        # `mentioned` collects the items whose names a `Scope` writes.
        self.modules, self.roots, self.mentioned = [], {}, set()
        files = {f"rustbalance_{file.parts[-3]}": file for file in tree.glob("crates/*/src/lib.rs")}
        for name, file in {"rustbalance": tree / "src/lib.rs", **files}.items():
            self.roots[name] = Item(None, "", None)
            self.read(self.roots[name], self.parse(file), file.parent)
        self.public, queue = [], [(self.roots["rustbalance"], "")]
        for module, prefix in queue:
            for name in sorted(self.exported(module)):
                for item in self.look_up(module, name, public=True):
                    self.public.append((prefix + name, item))
                    if isinstance(item, Item):
                        item.paths.append(prefix + name)
                        queue += [(item, f"{prefix}{name}::")] * item.is_module

    def parse(self, file):
        source = file.read_text()
        for pattern, made in MACROS:
            source = re.sub(pattern, made, source)
        return PARSER.parse(source.encode()).root_node

    def read(self, module, body, folder):
        self.modules.append(module)
        for node, attributes in members(body):
            if node.type == "use_declaration":
                self.read_use(module, field(node, "argument"), [], is_public(node))
            elif node.type == "impl_item":
                module.impls.append((node, attributes))
            elif node.type in (*TYPES, *VALUES, "mod_item"):
                name, item = text(field(node, "name")), Item(node, attributes, module)
                module.names.setdefault(name, []).append((item, is_public(node)))
                if item.is_module:
                    inner = field(node, "body") or self.parse(folder / f"{name}.rs")
                    self.read(item, inner, folder / name)

    def read_use(self, module, node, path, public):
        if node.type == "use_list":
            for child, _ in members(node):
                self.read_use(module, child, path, public)
        elif node.type == "scoped_use_list":
            self.read_use(module, field(node, "list"), path + text(field(node, "path")).split("::"), public)
        elif node.type == "use_wildcard":
            module.globs.append((path + text(node).split("::")[:-1], public))
        else:
            named, _, alias = text(node).partition(" as ")
            path = path if named == "self" else path + named.split("::")
            module.names.setdefault(alias or path[-1], []).append((path, public))

    def exported(self, module):
        names = {name for name, all_of in module.names.items() if any(public for _, public in all_of)}
        for path, public in module.globs:
            for inner in self.resolve(module, path) if public else []:
                names |= self.exported(inner)
        return names - {"_"}

    def look_up(self, module, name, public=False, seen=()):
        """What a name means in a module: items, or paths into other crates."""
        if (module, name) in seen:
            # As in `pub use self::start::start`, where the first `start` is the module.
            return [meaning for meaning, _ in module.names.get(name, []) if isinstance(meaning, Item)]
        seen, found = (*seen, (module, name)), []
        for meaning, exported in module.names.get(name, []):
            if exported or not public:
                found += [meaning] if isinstance(meaning, Item) else self.resolve(module, meaning, seen)
        for path, exported in module.globs if not found else []:
            for inner in self.resolve(module, path, seen) if exported or not public else []:
                if isinstance(inner, Item):
                    found += self.look_up(inner, name, public, seen)
        return list(dict.fromkeys(found))

    def resolve(self, module, path, seen=()):
        first, root = path[0], module
        while root.parent:
            root = root.parent
        start = {"crate": root, "self": module, "super": module.parent, **self.roots}.get(first)
        found = [start] if start else self.look_up(module, first, seen=seen) or [first]
        for name in path[1:]:
            at = next((one for one in found if isinstance(one, str) or one.is_module), found[0])
            if isinstance(at, str):
                found = [f"{at}::{name}"]
            elif at.is_module:
                found = [at.parent] if name == "super" else self.look_up(at, name, seen=seen)
            if not found:
                break
        return found


class Scope:
    """Writes types as a program outside of the library names them."""

    def __init__(self, library, module, *generic, own=None):
        self.library, self.module, self.own = library, module, own
        lists = [field(node, "type_parameters") for node in generic]
        self.parameters = [one for found in lists for one, _ in members(found)]
        self.clauses = [one for node in generic for clause in node.children
                        if clause.type == "where_clause" for one, _ in members(clause)]
        self.names = [re.match(r"(?:const )?('?\w+)", text(one))[1] for one in self.parameters]

    def path(self, written):
        parts = written.split("::")
        if parts[0] == "Self":
            return "::".join([f"<{self.own}>", *parts[1:]]) if parts[1:] else self.own
        found = [] if parts[0] in self.names else self.library.resolve(self.module, parts)
        found = [one for one in found if isinstance(one, str) or not one.is_module] or [written]
        item = found[0]
        if isinstance(item, str):
            return item
        self.library.mentioned.add(item)
        if item.paths:
            return item.paths[0]
        value = field(item.node, "type" if item.node.type == "type_item" else "value")
        if not value or field(item.node, "type_parameters"):
            raise Unnameable
        return Scope(self.library, item.parent).write(value)

    def write(self, node):
        if node.type in ("type_identifier", "scoped_type_identifier", "scoped_identifier", "identifier"):
            if "<" not in text(node):
                return self.path(text(node))
        if node.type == "lifetime" or not node.children:
            return text(node)
        written, at = "", node.start_byte
        for child in node.children:
            is_name = node.type in ("type_binding", "parameter") and child == node.children[0]
            if not child.type.endswith("comment"):
                written += " " * (child.start_byte > at) + (text(child) if is_name else self.write(child))
            at = child.end_byte
        return re.sub(r",? >|(?<=[<(]) ", lambda found: found[0].strip(", "), written)

    def function(self, takes, gives, body, kind="", more=()):
        """A function that has this scope's generic parameters."""
        generics = [re.sub(r" = [^<>]*$", "", self.write(one)) for one in self.parameters]
        generics = sorted([*more, *generics], key=lambda one: not one.startswith("'"))
        head = f"<{', '.join(generics)}>" if generics else ""
        clauses = f" where {', '.join(map(self.write, self.clauses))}" if self.clauses else ""
        takes = ", ".join(f"a{index}: {one}" for index, one in enumerate(takes))
        return f"{kind}fn f{head}({takes}){gives and ' -> ' + gives}{clauses} {{ {body} }}"

    def call(self, node, callee, more=()):
        """A function with the signature of `node` that passes its arguments on."""
        takes, gives = [], field(node, "return_type")
        gives = self.write(gives) if gives else ""
        for one, _ in members(field(node, "parameters")):
            takes.append(self.write(field(one, "type")) if one.type == "parameter" else self.own)
            if one.type == "self_parameter" and text(one).startswith("&"):
                takes[0] = text(one).removesuffix("self") + self.own
            if re.match(r"&(mut )?self|self: .*&", text(one)) and re.search(r"&(?!')|'_", gives):
                takes[0], more = takes[0].replace("&", "&'s ", 1), ["'s", *more]
                gives = re.sub(r"&(?!')", "&'s ", gives).replace("'_", "'s")
        kind = "".join(text(one) + " " for one in node.children if one.type == "function_modifiers")
        named = [name for name in Scope(self.library, self.module, node).names if name[0] != "'"]
        callee += f"::<{', '.join(named)}>" if named else ""
        body = f"{callee}({', '.join(f'a{index}' for index in range(len(takes)))})"
        return self.function(takes, gives, body + ".await" * ("async" in kind), kind, more)

    def implements(self, traits):
        """A function that compiles if the scope's type has these traits."""
        if not self.names:
            return f"fn f() where {self.own}: {traits} {{}}"
        return self.function([f"Box<{self.own}>"], f"Box<impl {traits}>", "a0")


def fields_of(body):
    """Name, type and whether it is public, of each field."""
    if body and body.type == "field_declaration_list":
        return [(text(field(one, "name")), field(one, "type"), is_public(one), attributes)
                for one, attributes in members(body)]
    found, public, before = [], False, ""
    for one, attributes in members(body):
        if one.type == "visibility_modifier":
            public = text(one) == "pub"
        else:
            found.append((str(len(found)), one, public, before + attributes))
            public = False
    return found


def literal(scope, path, body):
    """A function that makes a struct or a variant of its fields."""
    fields = fields_of(body)
    if body and body.type == "field_declaration_list":
        path += " { " + ", ".join(f"{one[0]}: a{index}" for index, one in enumerate(fields)) + " }"
    elif body:
        path += "(" + ", ".join(f"a{index}" for index in range(len(fields))) + ")"
    try:
        return scope.function([scope.write(one[1]) for one in fields], scope.own, path)
    except Unnameable:
        # A pattern without `..` holds the fields, whatever their types are.
        return scope.function([scope.own], "", f"if let {path} = a0 {{}}")


def pattern(scope, path, body):
    """A function that reads the fields of a variant that a program cannot make."""
    fields = fields_of(body)
    names = "".join(f"{one[0]}: b{index}, " for index, one in enumerate(fields))
    typed = "".join(f"let _: {scope.write(one[1])} = b{index}; " for index, one in enumerate(fields))
    return scope.function([scope.own], "", f"if let {path} {{ {names}.. }} = a0 {{ {typed}}}")


def of_type(library, item):
    """Name and maker of each line about a type, its `impl` blocks aside."""
    node, path, body = item.node, item.paths[0], field(item.node, "body")
    scope = Scope(library, item.parent, node)
    scope.own = path + (f"<{', '.join(scope.names)}>" if scope.names else "")
    closed = "non_exhaustive" not in item.attributes
    derived = [one.strip().split("::")[-1] for found in re.findall(r"derive\((.*?)\)", item.attributes)
               for one in found.split(",") if one.strip()]
    if derived and all(one[0] == "'" for one in scope.names):
        yield f"{path}: derive", lambda: scope.implements(
            " + ".join(DERIVED.get(name, name) for name in derived))
    if node.type == "type_item":
        yield f"{path} =", lambda: scope.function(
            [f"*mut {scope.own}"], f"*mut ({scope.write(field(node, 'type'))})", "a0")
    if node.type == "struct_item":
        for name, kind, public, attributes in fields_of(body):
            if public and (closed or HIDDEN not in attributes):
                yield f"{path}.{name}", lambda: scope.function(
                    [f"&mut {scope.own}", scope.write(kind)], "", f"a0.{name} = a1")
        if closed and all(one[2] for one in fields_of(body)):
            yield f"{path} {{}}", lambda: literal(scope, path, body)
    if node.type == "enum_item":
        arms = []
        for variant, attributes in members(body):
            name, inner = f"{path}::{text(field(variant, 'name'))}", field(variant, "body")
            arms.append(name + " { .. }" * bool(inner))
            write = pattern if "non_exhaustive" in attributes else literal
            yield name, lambda: write(scope, name, inner)
        if closed:
            yield f"{path} match", lambda: scope.function(
                [scope.own], "", f"match a0 {{ {' | '.join(arms)} => {{}} }}" if arms else "match a0 {}")
    if node.type == "trait_item":
        yield from of_trait(library, item, scope.own)


def of_trait(library, item, bound):
    """Each method can be called, and the trait can be implemented with the same members."""
    node, required = item.node, []
    for one, _ in members(field(node, "body")):
        scope, name = Scope(library, item.parent, node, one, own="S"), text(field(one, "name"))
        if one.type.startswith("function"):
            yield f"{item.paths[0]}::{name}", lambda: scope.call(
                one, f"<S as {bound}>::{name}", [f"S: {bound}"])
        if one.type != "function_item":
            required.append(one)

    def implementation():
        scope = Scope(library, item.parent, node, own="Self")
        above = field(node, "bounds")
        above = f" where Self{scope.write(above)}" if above else ""
        bodies = "".join(
            head + (" { async { panic!() } } " if "-> impl" in head else " { panic!() } ")
            for head in (scope.write(one).removesuffix(";") for one in required))
        macro = "#[async_trait::async_trait] " * ("async_trait" in item.attributes)
        return f"struct S<T>(T); {macro}impl<T> {bound} for S<T>{above} {{ {bodies}}}"

    if {one.type for one in required} == {"function_signature_item"} and "<" not in bound:
        yield f"{item.paths[0]} impl", implementation


def of_impl(library, module, node, attributes):
    """Name, maker and attributes of each line about an `impl` block."""
    scope = Scope(library, module, node)
    try:
        own = scope.own = scope.write(field(node, "type"))
        bound = field(node, "trait") and scope.write(field(node, "trait"))
        kinds = ", ".join(f"{text(field(one, 'name'))} = {scope.write(field(one, 'type'))}"
                          for one, _ in members(field(node, "body"))
                          if one.type == "type_item" and not field(one, "type_parameters"))
    except Unnameable:
        return
    path = own.split("<")[0]
    if bound and bound != "Drop" and own not in scope.names:
        whole = bound if not kinds else f"{bound[:-1]}, {kinds}>" if "<" in bound else f"{bound}<{kinds}>"
        if "'_" in own + whole or re.search(r"&(?!')", own + whole):
            scope.own, whole = (re.sub(r"&(?!')", "&'static ", one).replace("'_", "'static")
                                for one in (own, whole))
        yield f"{path}: {bound}", lambda: scope.implements(whole), attributes
    for one, more in members(field(node, "body")) if not bound else []:
        if is_public(one):
            name, inner = text(field(one, "name")), Scope(library, module, node, one, own=own)
            yield f"{path}::{name}", lambda: of_value(inner, one, f"<{own}>::{name}"), attributes + more


def of_value(scope, node, path):
    if node.type == "function_item":
        try:
            return scope.call(node, path)
        except Unnameable:
            # The number of arguments is held, whatever their types are.
            takes = ", ".join("panic!()" for _ in members(field(node, "parameters")))
            return f"fn f() {{ {path}({takes}); }}"
    kind = re.sub(r"&(?!')", "&'static ", scope.write(field(node, "type")))
    if node.type == "static_item":
        return scope.function([], f"&'static {kind}", f"&{path}")
    return scope.function([], kind, f"const {{ {path} }}")


class Release:
    """Chooses the lines of a library that are released. `earlier` has the names of earlier lines."""

    def __init__(self, library, earlier):
        self.library, self.earlier, self.lines, self.named = library, earlier, set(), set()
        self.types = {path: item for path, item in library.public
                      if isinstance(item, Item) and not item.is_module and item.node.type in TYPES}
        # A type keeps the path that its earlier lines have.
        owners = {re.match(r"[\w:]*\w", name)[0] for name in earlier if re.search(r"[ .]", name)}
        for item in self.types.values():
            item.paths.sort(key=lambda path: (path not in owners, path not in earlier))
        root = library.roots["rustbalance"]
        self.documented = {item for path, item in library.public if "::" not in path
                           and path in root.names and isinstance(item, Item) and not item.is_module}
        known = None
        while known != len(self.documented):
            known = len(self.documented)
            self.add_members()
        self.add_paths()

    def add(self, name, make, is_documented):
        if not is_documented and name in self.earlier:
            return
        self.library.mentioned = set()
        try:
            self.lines.add(f'item!("{name}" {make()});')
            self.named |= self.library.mentioned
        except Unnameable:
            print(f"{name}: its type has no public path", file=sys.stderr)
        if is_documented:
            self.documented |= self.library.mentioned

    def is_earlier(self, item, rest=""):
        return any(path + rest in self.earlier for path in item.paths)

    def add_members(self):
        for item in set(self.types.values()):
            is_documented = item in self.documented
            is_closed = any(name.endswith((" {}", " match")) for name, _ in of_type(self.library, item))
            for name, make in of_type(self.library, item):
                # The shape of a released type is released; a new method is not.
                rest = name.removeprefix(item.paths[0])
                if is_documented or self.is_earlier(item, "" if is_closed else rest):
                    self.add(name, make, is_documented)
        for module in self.library.modules:
            for node, attributes in module.impls:
                for name, make, attributes in of_impl(self.library, module, node, attributes):
                    path = name.split(": ")[0] if ": " in name else name.rsplit("::", 1)[0]
                    item = self.types.get(path)
                    is_documented = item in self.documented and HIDDEN not in attributes
                    if is_documented or name in self.earlier or (
                            item and self.is_earlier(item, name.removeprefix(path))):
                        self.add(name, make, is_documented)

    def add_paths(self):
        def is_released(path, item):
            return path in self.earlier or item in self.documented

        names = []
        for path, item in self.library.public:
            if isinstance(item, str) or item.is_module or item.node.type in TYPES:
                names.append((path, item))
            elif is_released(path, item):
                scope = Scope(self.library, item.parent, item.node)
                self.add(path, lambda: of_value(scope, item.node, path), False)
        for path, item in names:
            if is_released(path, item) or item in self.named and path == item.paths[0]:
                for path in accumulate(path.split("::"), lambda module, name: f"{module}::{name}"):
                    self.lines.add(f'item!("{path}" use rustbalance::{path};);')


def lines(tree, listed):
    for feature in tomllib.loads((tree / "Cargo.toml").read_text())["features"]:
        yield f'feature!("{feature}");'
    earlier = set(re.findall(r'(?m)^(?:item|gone)!\("([^"]*)"', listed.read_text()))
    yield from Release(Library(tree), earlier).lines


if __name__ == "__main__":
    print("\n".join(sorted(lines(*map(Path, sys.argv[1:3])))))
