"""Describes an API as facts of the form `PATH: what a program may rely on`.

Invariant: an addition only adds facts, and a breaking change removes at least one. For example, the complete list of
an enum's variants is a fact unless the enum is `#[non_exhaustive]`.

An item keeps the name under which it was recorded, so it may be moved or renamed if that path still leads to it.
"""

from dataclasses import replace

from probe import AUTO_TRAITS, Claim, confirmed
from rustdoc import Item, Json, Workspace
from syntax import Syntax

# Implemented by the compiler, and not observable on stable Rust.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}
# Standard names that several modules define. The others are printed without their module, which Rust may change.
AMBIGUOUS = {"Error", "Result", "Write", "Ordering", "Weak", "Iter", "IntoIter", "SocketAddr", "Sender", "Receiver"}
ALIAS = "same as "


def describe(workspace: Workspace, offered: list[str], recorded: set[str]) -> set[str]:
    """Returns the facts about the `offered` paths, the `recorded` ones, and all types that they lead to."""
    return Description(workspace, offered, recorded).facts


def shortest_first(entry: tuple[str, Item]) -> tuple[bool, int, str]:
    """Orders an item's paths, starting with those that have its own crate and name."""
    path, item = entry
    segments = path.split("::")
    return (segments[0], segments[-1]) != (item.definition[0], item.definition[-1]), len(segments), path


class Description:
    """Collects the facts. Naming an item of the workspace, as in a signature, queues it to be described too."""

    def __init__(self, workspace: Workspace, offered: list[str], recorded: set[str]) -> None:
        self.facts: set[str] = set()
        self.names: dict[Item, str] = {}
        self.queue: list[Item] = []
        # Facts that hold if the compiler confirms their claim.
        self.claims: dict[Claim, str] = {}
        split = [fact.split(": ", 1) for fact in recorded]
        workspace.preload({path.split("::")[0] for path, _ in split})
        resolved = {path: workspace.resolve(path) for path in {path for path, _ in split}}
        described = sorted({path for path, text in split if not text.startswith(ALIAS)})
        self.recorded_names = {item: path for path in described for item in resolved[path]}
        paths = [(path, item) for path, items in resolved.items() for item in items if item.kind != "variant"]
        for root in offered:
            if not (items := workspace.resolve(root)):
                raise SystemExit(f"error: {root} is offered to users, but does not exist; restore it")
            paths += [entry for item in items for entry in item.walk(root)]
            if root in workspace.members:
                features = workspace.features(root)
                self.add(root, *(f"has the feature {name}" for name in features))
                self.add(root, *(f"enables {name} by default" for name in features.get("default", [])))
        for path, item in paths:
            self.add_path(path, item)
        while self.queue:
            item = self.queue.pop()
            self.add_item(self.names[item], item, Syntax(lambda id, crate=item.crate: self.name(crate.item(id))))
        self.facts.update(self.claims[claim] for claim in confirmed(workspace, list(self.claims)))

    def add(self, path: str, *texts: str) -> None:
        self.facts.update(f"{path}: {text}" for text in texts)

    def add_path(self, path: str, item: Item) -> None:
        if item.kind == "module" and len(item.definition) > 1:
            self.add(path, "module")
        elif (name := item.definition[0] if item.kind == "module" else self.name(item)) != path:
            self.add(path, ALIAS + name)

    def name(self, item: Item) -> str:
        if not item.is_ours:
            crate, module, name = item.definition[0], item.definition[1], item.definition[-1]
            if crate in ("std", "core", "alloc"):
                return f"{module}::{name}" if name in AMBIGUOUS and module != "result" else name
            return f"{crate}::{name}"
        if item not in self.names:
            entries = sorted((entry for entry in item.crate.public_paths if entry[1] == item), key=shortest_first)
            paths = [path for path, _ in entries] or [f"unexported::{item.definition[-1]}"]
            self.names[item] = self.recorded_names.get(item, paths[0])
            self.queue.append(item)
            for path in paths:
                self.add_path(path, item)
        return self.names[item]

    def add_item(self, path: str, item: Item, syntax: Syntax, context: str = "") -> None:
        """Describes an item and its members. `context` is the header of a generic `impl` block."""
        inner = item.inner
        generics = "".join(syntax.generics(inner["generics"])) if "generics" in inner else ""
        match item.kind:
            case "function":
                self.add(path, syntax.function(inner) + context, *["is const"] * inner["header"]["is_const"])
                if inner["header"]["is_async"] or "impl_trait" in (inner["sig"]["output"] or {}):
                    arguments = "any(), " * len(inner["sig"]["inputs"])
                    self.claims[f"{path}({arguments})", "Send"] = f"{path}: returns a Send value"
            case "constant" | "assoc_const" | "static":
                self.add(path, f"{item.kind.removeprefix('assoc_')} {syntax.type(inner['type'])}{context}")
            case "type_alias":
                self.add(path, f"type{generics} = {syntax.type(inner['type'])}")
            case "assoc_type":
                self.add(path, f"type{generics}: ({syntax.bounds(inner['bounds'])})")
            case "struct":
                self.add(path, f"struct{generics}")
                self.add_fields(path, item, syntax)
            case "variant":
                self.add(path, f"variant = {inner['discriminant']['value']}" if inner["discriminant"] else "variant")
                self.add_fields(path, item, syntax)
            case "enum":
                self.add(path, f"enum{generics}")
                variants = self.add_members(path, item.crate.items(inner["variants"]), syntax)
                if "non_exhaustive" not in item.json["attrs"]:
                    self.add(path, f"has exactly the variants {{{', '.join(one.json['name'] for one in variants)}}}")
            case "trait":
                self.add_trait(path, item, syntax, generics)
            case kind:
                raise ValueError(f"{path} has an unknown kind: {kind}")
        if "impls" in inner and not any(
            block.json["inner"]["impl"]["is_synthetic"] for block in item.crate.items(inner["impls"])
        ):
            for trait in AUTO_TRAITS:
                self.claims[f"any::<{path}>()", trait] = (
                    f"{path}: implements {trait}{generics and ' for Self'}{generics}"
                )
        for block in item.crate.items(inner.get("impls", []) + inner.get("implementations", [])):
            # An implementation for another of our types is described with that type, if a signature leads to it.
            owners = [named for named in named_in(block, [block.json["inner"]["impl"]["for"]]) if named.is_ours]
            if item in owners or not owners:
                self.add_impl(path, block, syntax)

    def add_members(self, path: str, members: list[Item], syntax: Syntax, context: str = "") -> list[Item]:
        for member in members:
            if member.is_public:
                self.add_item(f"{path}::{member.json['name']}", member, syntax, context)
        return members

    def add_fields(self, path: str, item: Item, syntax: Syntax) -> None:
        is_exhaustive = "non_exhaustive" not in item.json["attrs"]
        match item.inner["kind"]:
            case {"tuple": ids}:
                brackets = "()"
            case {"plain": {"fields": ids}} | {"struct": {"fields": ids}}:
                brackets = "{}"
            case _:
                self.add(path, *["is a unit"] * is_exhaustive)
                return
        public = {field.json["name"]: field for field in item.crate.items(ids) if field.is_public}
        for name, field in public.items():
            self.add(path, f"field {name}: {syntax.type(field.inner)}")
        if is_exhaustive and len(public) == len(ids):
            self.add(path, f"has exactly the fields {brackets[0]}{', '.join(sorted(public))}{brackets[1]}")

    def add_trait(self, path: str, item: Item, syntax: Syntax, generics: str) -> None:
        inner = item.inner
        self.add(path, f"{'unsafe ' * inner['is_unsafe']}trait{generics}: ({syntax.bounds(inner['bounds'])})")
        self.add(path, *["is dyn compatible"] * inner["is_dyn_compatible"])
        members = self.add_members(path, item.crate.items(inner["items"]), syntax)
        required = (one.json["name"] for one in members if not (one.inner.get("has_body") or one.inner.get("value")))
        self.add(path, f"requires exactly {{{', '.join(sorted(required))}}}")

    def add_impl(self, path: str, block: Item, syntax: Syntax) -> None:
        inner = block.json["inner"]["impl"]
        if inner["blanket_impl"] or inner["is_negative"]:
            return
        header = [inner["for"], inner["trait"] and {"resolved_path": inner["trait"]}]
        if not all(named.is_public for named in named_in(block, header)):
            return
        self_type, (_, bounds) = syntax.type(inner["for"]), syntax.generics(inner["generics"])
        context = "" if self_type == path else f" for {self_type.replace(path + '<', 'Self<')}{bounds}"
        syntax, members = replace(syntax, self_type=self_type), block.crate.items(inner["items"])
        if not inner["trait"]:
            self.add_members(path, members, syntax, context)
        elif (trait := syntax.path(inner["trait"])) not in UNSTABLE_TRAITS:
            types = (
                f" with {one.json['name']} = {syntax.type(one.inner['type'])}"
                for one in members
                if one.kind == "assoc_type"
            )
            self.add(path, f"implements {trait}{context}{''.join(sorted(types))}")


def named_in(block: Item, types: list[Json]) -> list[Item]:
    """Returns the items that some types of an `impl` block refer to."""
    named: list[Item] = []

    def collect(id: int) -> str:
        named.append(Item(block.crate, id))
        return ""

    Syntax(collect).types(types)
    return named
