"""Lists the public items of the libraries from rustdoc's JSON, by every path that reaches them.

A type in a signature appears by its last name, so an item may move if it keeps a re-export. A struct that can be built, an enum that
can be matched and a trait's required items are each one entry, because an addition to those breaks programs too.
"""
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from names import ROOT, Offer

# "Rust libraries" in docs/reference/upgrading.md offers these packages.
LIBRARIES = [
    *("milena", "milena-client", "milena-streams", "milena-testkit", "milena-protocol", "milena-schema", "milena-config", "milena-http"),
    *("milena-security", "milena-support", "milena-connect", "milena-connect-api", "milena-connect-database", "milena-connect-s3"),
    *("milena-connect-schema", "milena-connect-iceberg"),
]
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


def joined(nodes: list, separator: str = ", ") -> str:
    return separator.join(map(text, nodes))


def text(node: object) -> str:
    """Renders a type, a bound or a list of generic parameters."""
    match node:
        case None:
            return ""
        case str():
            return node
        case {"path": path, "args": arguments}:
            return path.rsplit("::", 1)[-1] + text(arguments)
        case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
            return f"<{joined(arguments + constraints)}>" if arguments or constraints else ""
        case {"parenthesized": {"inputs": inputs, "output": output}}:
            return f"({joined(inputs)})" + (f" -> {text(output)}" if output else "")
        case {"sig": {"inputs": inputs, "output": output}, "header": header}:
            types = [f"self: {text(kind)}" if name == "self" else kind for name, kind in inputs]
            prefix = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
            return f"{prefix}fn{text(node.get('generics'))}" + text({"parenthesized": {"inputs": types, "output": output}})
        case {"params": parameters, "where_predicates": predicates}:
            named = [parameter for parameter in parameters if not parameter["name"].startswith("impl ")]
            return f"<{joined(named + predicates)}>" if named or predicates else ""
        case {"name": name, "kind": kind}:
            details = kind.get("type", {})
            bounds, default = joined(details.get("bounds", []), " + "), text(details.get("default"))
            return name + (bounds and f": {bounds}") + (default and f" = {default}")
        case {"name": name, "binding": binding}:
            return f"{name} = {text(binding)}"
        case {"bound_predicate": {"type": kind, "bounds": bounds}} | {"lifetime_predicate": {"lifetime": kind, "outlives": bounds}}:
            return f"{text(kind)}: {joined(bounds, ' + ')}"
        case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": kind}}:
            return "&" + (f"{lifetime} " if lifetime else "") + "mut " * is_mutable + text(kind)
        case {"raw_pointer": {"is_mutable": is_mutable, "type": kind}}:
            return ("*mut " if is_mutable else "*const ") + text(kind)
        case {"tuple": kinds}:
            return f"({joined(kinds)})"
        case {"slice": kind}:
            return f"[{text(kind)}]"
        case {"array": {"type": kind, "len": length}}:
            return f"[{text(kind)}; {length}]"
        case {"impl_trait": bounds} | {"constraint": bounds}:
            return f"impl {joined(bounds, ' + ')}"
        case {"dyn_trait": {"traits": traits}}:
            return f"dyn {joined(traits, ' + ')}"
        case {"qualified_path": {"self_type": kind, "name": name}}:
            return f"{text(kind)}::{name}"
        case {"use": captured}:
            return f"use<{joined(captured)}>"
        case {"trait": trait}:
            return "?" * (node.get("modifier") == "maybe") + text(trait)
        case {"expr": expression}:
            return expression
        case dict() if len(node) == 1:
            return text(*node.values())
    raise ValueError(f"unknown node in rustdoc's JSON: {node}")


@dataclass
class Item:
    crate: dict
    id: int

    def __post_init__(self) -> None:
        entry = self.crate["index"][str(self.id)]
        self.name = entry["name"]
        [(self.kind, self.inner)] = entry["inner"].items()
        self.may_grow = "non_exhaustive" in entry["attrs"]

    def children(self, ids: list[int | None]) -> list["Item"]:
        return [Item(self.crate, child) for child in ids if str(child) in self.crate["index"]]


def fields(item: Item) -> list[str]:
    """One entry for a struct or variant that a program can build, and otherwise one for each field."""
    match item.inner["kind"]:
        case {"tuple": ids}:
            has_private = None in ids
        case {"plain": named} | {"struct": named}:
            ids, has_private = named["fields"], named["has_stripped_fields"]
        case _:
            ids, has_private = [], False
    public = sorted(f"{field.name}: {text(field.inner)}" for field in item.children(ids))
    return ["{..}", *(f".{field}" for field in public)] if has_private or item.may_grow else [f"{{{', '.join(public)}}}"]


def is_required(item: Item) -> bool:
    return not item.inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[item.kind]]


def members(item: Item) -> Iterator[str]:
    inner = item.inner
    match item.kind:
        case "function":
            yield text(inner)
            yield from ["const"] * inner["header"]["is_const"]
        case "constant" | "static" | "assoc_const" | "assoc_type" | "type_alias":
            yield f"{item.kind}{text(inner.get('generics'))} {text(inner['type']) or joined(inner['bounds'], ' + ')}".strip()
        case "struct":
            yield from (f"struct{text(inner['generics'])}", *fields(item), *implementations(item))
        case "enum":
            variants = item.children(inner["variants"])
            yield from (f"enum{text(inner['generics'])}", *implementations(item))
            yield from (variant.name + field for variant in variants for field in fields(variant))
            yield from [f"exactly {len(variants)} variants"] * (not item.may_grow)
        case "trait":
            children = item.children(inner["items"])
            required = sorted(child.name for child in children if is_required(child))
            yield f"trait{text(inner['generics'])} requires ({joined(inner['bounds'] + required)})"
            yield from ["dyn"] * inner["is_dyn_compatible"]
            yield from (f"{child.name}: {member}" for child in children for member in members(child))
            yield from (f"for {text(block.inner['for'])}" for block in item.children(inner["implementations"]))
        case _:
            yield item.kind


def implementations(item: Item) -> Iterator[str]:
    for block in item.children(item.inner["impls"]):
        trait = text(block.inner["trait"])
        if not trait:
            bounds = text(block.inner["generics"])
            yield from (f"{bounds}{child.name}: {member}" for child in item.children(block.inner["items"]) for member in members(child))
        elif not (block.inner["blanket_impl"] or block.inner["is_negative"] or trait in UNSTABLE_TRAITS):
            yield trait


class Libraries:
    def __init__(self, crates: list[dict]) -> None:
        self.crates = crates
        self.defined = {
            self.key(entry): Item(crate, number)
            for crate in crates
            for number, entry in crate["paths"].items()
            if entry["crate_id"] == 0 and number in crate["index"]
        }

    @staticmethod
    def key(entry: dict) -> str:
        return f"{entry['kind']} {'::'.join(entry['path'])}"

    def target(self, use: Item) -> Item | None:
        """None for an item of a crate that is not listed."""
        entry = use.crate["paths"].get(str(use.inner["id"]))
        return (entry and self.defined.get(self.key(entry))) or next(iter(use.children([use.inner["id"]])), None)

    def walk(self, item: Item, path: str) -> Iterator[Offer]:
        yield from (Offer(path, member) for member in members(item))
        for child in item.children(item.inner["items"]) if item.kind == "module" else []:
            if child.kind != "use":
                yield from self.walk(child, f"{path}::{child.name}")
            elif target := self.target(child):
                yield from self.walk(target, path if child.inner["is_glob"] else f"{path}::{child.inner['name']}")
            else:
                yield Offer(f"{path}::{child.inner['name']}", "re-export")


def offers() -> set[Offer]:
    with tempfile.TemporaryDirectory(prefix="milena-api-") as directory:
        packages = [f"--package={name}" for name in (*LIBRARIES, "milena-anchor")]
        environment = os.environ | {"RUSTDOC": str(Path(__file__).resolve().with_name("rustdoc")), "API_DIRECTORY": directory}
        subprocess.run(["cargo", "test", "--quiet", "--doc", *packages], cwd=ROOT, env=environment, check=True)
        libraries = Libraries([json.loads(Path(directory, f"{name.replace('-', '_')}.json").read_text()) for name in LIBRARIES])
    roots = [Item(crate, crate["root"]) for crate in libraries.crates]
    return {offer for root in roots for offer in libraries.walk(root, root.name)}
