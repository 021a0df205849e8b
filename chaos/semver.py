"""Checks today's Rust libraries against those of a release: semver.py RELEASE TODAY, which are directories of rustdoc's JSON.

cargo-semver-checks looks at one crate, and takes all that is public in it for promised. Our promise covers two crates, and only a part of
the crates below them. So this script joins the crates into one, and hides from the tool what the promise does not cover. The tool then
also follows a type that moves to another crate. Besides, the script requires that every type which is new to the promise is sealed.
"""

import json
import pathlib
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

# An object of rustdoc's JSON, and the path by which a program names an item.
Item = dict[str, Any]
ItemPath = tuple[str, ...]

LIBRARIES = ("farshore_client", "farshore_control")
# The keys under which rustdoc's JSON has the id of an item, or a list of ids.
ID_KEYS = {"id", "items", "impls", "fields", "variants", "implementations", "tuple"}
TYPES = ("struct", "enum", "union", "trait", "type_alias")


def kind(item: Item) -> str:
    return str(next(iter(item["inner"])))


def body(item: Item) -> Any:
    return item["inner"][kind(item)]


def is_shown(item: Item) -> bool:
    is_hidden = any("doc(hidden)" in str(attribute) for attribute in item["attrs"])
    return item["visibility"] in ("public", "default") and not is_hidden


def renumbered(value: Any, number: Callable[[int], int], key: str | None = None) -> Any:
    if isinstance(value, dict):
        return {name: renumbered(part, number, name) for name, part in value.items()}
    if isinstance(value, list):
        return [renumbered(part, number, key) for part in value]
    return number(value) if key in ID_KEYS and type(value) is int else value


def named_ids(value: Any) -> Iterator[int]:
    """The ids of the types and traits that a signature names."""
    if isinstance(value, dict):
        if "path" in value and "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from named_ids(part)


class Crates:
    """All crates of one commit, in which an item has one id wherever it is named."""

    def __init__(self, directory: str) -> None:
        self.index: dict[int, Item] = {}
        self.summaries: dict[int, Item] = {}
        self.ids: dict[tuple[object, ...], int] = {}
        self.externals: dict[str, tuple[int, Item]] = {}
        roots = {}
        for file in sorted(pathlib.Path(directory).glob("farshore_*.json")):
            self.sample = json.loads(file.read_text())
            roots[file.stem] = self.add(file.stem, self.sample)
        # Every path by which a program can name an item, and whether `cargo doc` shows the item there.
        self.paths: dict[int, dict[ItemPath, bool]] = defaultdict(dict)
        for name, root in roots.items():
            self.walk(root, (name,), True, ())
        self.covered = self.find_covered()

    def add(self, name: str, crate: Item) -> int:
        def number(old: int) -> int:
            summary = crate["paths"].get(str(old))
            key = (summary["kind"], *summary["path"]) if summary else (name, old)
            return self.ids.setdefault(key, len(self.ids))

        for old, summary in crate["paths"].items():
            owner = summary["path"][0]
            if owner.startswith("farshore_"):
                crate_id = 0
            else:
                crate_id = self.externals.setdefault(owner, (len(self.externals) + 1, crate["external_crates"][str(summary["crate_id"])]))[0]
            self.summaries[number(int(old))] = {**summary, "crate_id": crate_id}
        # rustdoc repeats each blanket implementation for each type. They are most of the JSON, and say nothing of their own.
        blankets = {item["id"] for item in crate["index"].values() if kind(item) == "impl" and body(item)["blanket_impl"]}
        for item in crate["index"].values():
            for key in ("impls", "implementations") if kind(item) in TYPES else ():
                if key in body(item):
                    body(item)[key] = [id for id in body(item)[key] if id not in blankets]
            if item["id"] not in blankets and (item["crate_id"] == 0 or number(item["id"]) not in self.index):
                self.index[number(item["id"])] = {**renumbered(item, number), "links": {}, "docs": None}
        return number(crate["root"])

    def walk(self, module: int, path: ItemPath, is_visible: bool, around: tuple[int, ...]) -> None:
        for item in (self.index[id] for id in body(self.index[module])["items"]):
            if item["visibility"] != "public" or module in around:
                continue
            is_use = kind(item) == "use"
            target = self.index.get(body(item)["id"]) if is_use else item
            if target is None:
                continue
            shown = is_visible and is_shown(item)
            inner = path if is_use and body(item)["is_glob"] else (*path, body(item)["name"] if is_use else item["name"])
            if kind(target) == "module":
                self.walk(target["id"], inner, shown, (*around, module))
            else:
                self.paths[target["id"]][inner] = shown and is_shown(target)

    def fields(self, item: Item) -> list[Item]:
        """The fields of a struct or a variant, or the variants of an enum."""
        if kind(item) == "enum":
            return [self.index[id] for id in body(item)["variants"]]
        shape = body(item).get("kind") if kind(item) in ("struct", "variant") else None
        shape = next(iter(shape.values())) if isinstance(shape, dict) else []
        return [self.index[id] for id in (shape["fields"] if isinstance(shape, dict) else shape)]

    def methods(self, item: Item) -> list[Item]:
        """The methods and constants that `cargo doc` shows of a type, apart from those of its traits."""
        blocks = (self.index[id] for id in body(item).get("impls", []) if is_shown(self.index[id]))
        members = (self.index[id] for block in blocks if body(block)["trait"] is None for id in body(block)["items"])
        return [member for member in members if member["visibility"] == "public" and is_shown(member)]

    def ours(self, signature: Item) -> set[int]:
        return {id for id in named_ids(signature) if id in self.index and self.summaries.get(id, {}).get("crate_id") == 0}

    def find_covered(self) -> set[int]:
        """What the two libraries show, and the types that their signatures, fields and variants lead to."""
        shown = {id for id, paths in self.paths.items() if any(visible and path[0] in LIBRARIES for path, visible in paths.items())}
        covered, waiting = set(), list(shown)
        while waiting:
            if (id := waiting.pop()) in covered:
                continue
            covered.add(id)
            item = self.index[id]
            waiting += self.ours(item["inner"])
            waiting += [field["id"] for field in self.fields(item) if is_shown(field)]
            if kind(item) == "trait":
                waiting += body(item)["items"]
            elif kind(item) in TYPES and id in shown:
                waiting += [method["id"] for method in self.methods(item)]
        # A type of a lower crate brings its methods along, but not those that would bring further types.
        types = [self.index[id] for id in covered if kind(self.index[id]) in TYPES]
        return covered | {method["id"] for item in types for method in self.methods(item) if self.ours(method["inner"]) <= covered}

    def promised_paths(self, id: int) -> list[ItemPath]:
        """The paths that `cargo doc` shows. A hidden type that a signature names keeps its hidden ones."""
        paths = self.paths.get(id, {})
        return sorted(path for path, visible in paths.items() if visible) or sorted(paths)

    def is_open(self, item: Item) -> bool:
        """Whether a program can build the type by a literal, or match it exhaustively."""
        if kind(item) not in ("struct", "enum") or "non_exhaustive" in item["attrs"]:
            return False
        return kind(item) == "enum" or all(field["visibility"] == "public" for field in self.fields(item))

    def as_one_crate(self, only_covered: bool) -> Item:
        """rustdoc's JSON of a crate whose modules have the names of our crates."""
        index, summaries = dict(self.index), dict(self.summaries)
        modules: dict[ItemPath, int] = {}

        def add(parent: ItemPath | None, name: str | None, inner: Item) -> int:
            id = len(self.ids) + len(index)
            blank: Item = {"span": None, "docs": None, "links": {}, "attrs": [], "deprecation": None}
            index[id] = {"id": id, "crate_id": 0, "name": name, "visibility": "public", **blank, "inner": inner}
            if parent is not None:
                body(index[module(parent)])["items"].append(id)
            return id

        def module(path: ItemPath) -> int:
            if path not in modules:
                inner = {"module": {"is_crate": not path, "items": [], "is_stripped": False}}
                modules[path] = add(path[:-1] if path else None, path[-1] if path else "farshore", inner)
                summaries[modules[path]] = {"crate_id": 0, "path": ["farshore", *path], "kind": "module"}
            return modules[path]

        offered = {id: self.promised_paths(id) for id in self.covered} if only_covered else self.paths
        for id, paths in offered.items():
            for path in paths:
                add(path[:-1], None, {"use": {"source": "::".join(path), "name": path[-1], "id": id, "is_glob": False}})
        for item in self.index.values():
            if only_covered and kind(item) == "impl" and body(item)["trait"] is None:
                index.update({id: {**index[id], "visibility": "crate"} for id in body(item)["items"] if id not in self.covered})
        crate = {"root": module(()), "index": index, "paths": summaries, "external_crates": dict(self.externals.values())}
        return {**self.sample, **crate}


def unsealed(release: Crates, today: Crates) -> Iterator[str]:
    """Returns a sentence for each open type that the promise covers today, and did not cover in the release."""
    known = {path for id in release.covered for path in release.paths.get(id, [])}
    nameless = {release.index[id]["name"] for id in release.covered if id not in release.paths}
    for id in sorted(today.covered):
        item = today.index[id]
        if today.is_open(item) and known.isdisjoint(today.paths.get(id, [])) and item["name"] not in nameless:
            place = f"{item['span']['filename']}:{item['span']['begin'][0]}"
            yield f"{place}: {item['name']} is new to the libraries' interface, and could never grow: mark it #[non_exhaustive]"


def main(release_directory: str, todays_directory: str) -> None:
    release, today = Crates(release_directory), Crates(todays_directory)
    for library in LIBRARIES:
        if not any(path[0] == library for paths in release.paths.values() for path in paths):
            sys.exit(f"{release_directory} has no items of {library}; run .ci/semver, which writes them")
    open_types = list(unsealed(release, today))
    print(*open_types, f"the promise covers {len(today.covered)} items; new types that are not sealed: {len(open_types)}", sep="\n", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        before, after = pathlib.Path(directory, "release.json"), pathlib.Path(directory, "today.json")
        before.write_text(json.dumps(release.as_one_crate(only_covered=True)))
        after.write_text(json.dumps(today.as_one_crate(only_covered=False)))
        tool = ["cargo-semver-checks", "semver-checks", "--release-type", "minor", f"--baseline-rustdoc={before}", f"--current-rustdoc={after}"]
        status = subprocess.run(tool, check=False).returncode
    sys.exit(1 if open_types or status else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
