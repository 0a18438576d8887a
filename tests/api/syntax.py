"""Prints rustdoc's types and signatures in Rust's syntax. An unknown form is an error, so that none goes unchecked."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rustdoc import Json


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Syntax:
    """Prints the types of one crate. `name` returns the path for an item's id, and `self_type` is printed as `Self`."""

    name: Callable[[int], str]
    self_type: str = "Self"

    def type(self, node: Json) -> str:
        match node:
            case None:
                return "()"
            case {"resolved_path": path}:
                text = self.path(path)
                return "Self" if text == self.self_type else text
            case {"generic": text} | {"primitive": text} | {"lifetime": text} | {"const": {"expr": text}}:
                return text
            case {"type": inner}:
                return self.type(inner)
            case {"tuple": parts}:
                return f"({self.types(parts)})"
            case {"slice": inner}:
                return f"[{self.type(inner)}]"
            case {"array": array}:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": inner}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' * is_mutable}{self.type(inner)}"
            case {"raw_pointer": pointer}:
                return f"*{'mut' if pointer['is_mutable'] else 'const'} {self.type(pointer['type'])}"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                bounds = [{"trait_bound": trait} for trait in traits] + [{"outlives": lifetime}] * bool(lifetime)
                return f"dyn {self.bounds(bounds)}"
            case {"function_pointer": pointer}:
                return self.function(
                    pointer | {"generics": {"params": pointer["generic_params"], "where_predicates": []}}
                )
            case {"qualified_path": path}:
                trait = f" as {self.path(path['trait'])}" if path["trait"] else ""
                return f"<{self.type(path['self_type'])}{trait}>::{path['name']}{self.arguments(path['args'])}"
        raise ValueError(f"unknown type: {node}")

    def types(self, nodes: Iterable[Json]) -> str:
        return ", ".join(map(self.type, nodes))

    def path(self, path: Json) -> str:
        return self.name(path["id"]) + self.arguments(path["args"])

    def arguments(self, node: Json) -> str:
        match node:
            case None:
                return ""
            case {"angle_bracketed": {"args": arguments, "constraints": constraints}}:
                return angled([*map(self.type, arguments), *map(self.constraint, constraints)])
            case {"parenthesized": call}:
                return f"({self.types(call['inputs'])}) -> {self.type(call['output'])}"
        raise ValueError(f"unknown generic arguments: {node}")

    def constraint(self, node: Json) -> str:
        if "equality" in node["binding"]:
            return f"{node['name']} = {self.type(node['binding']['equality'])}"
        return f"{node['name']}: {self.bounds(node['binding']['constraint'])}"

    def bounds(self, nodes: list[Json]) -> str:
        return " + ".join(sorted(map(self.bound, nodes)))

    def bound(self, node: Json) -> str:
        match node:
            case {"trait_bound": bound}:
                return "?" * (bound.get("modifier") == "maybe") + self.path(bound["trait"])
            case {"outlives": lifetime}:
                return lifetime
            case {"use": captured}:
                return f"use<{', '.join(name for entry in captured for name in entry.values())}>"
        raise ValueError(f"unknown bound: {node}")

    def generics(self, node: Json) -> tuple[str, str]:
        """Returns the parameters, and a `where` clause with all bounds, wherever the source has them."""
        parameters, bounds = [], []
        for parameter in node["params"]:
            name = parameter["name"]
            match parameter["kind"]:
                case {"type": {"is_synthetic": True}}:
                    continue
                case {"type": kind}:
                    bounds += [f"{name}: {self.bound(bound)}" for bound in kind["bounds"]]
                    name += f" = {self.type(kind['default'])}" if kind["default"] else ""
                case {"lifetime": kind}:
                    bounds += [f"{name}: {lifetime}" for lifetime in kind["outlives"]]
                case kind:
                    name = f"const {name}: {self.type(kind['const']['type'])}"
            parameters.append(name)
        for predicate in node["where_predicates"]:
            if bounded := predicate.get("bound_predicate"):
                bounds += [f"{self.type(bounded['type'])}: {self.bound(bound)}" for bound in bounded["bounds"]]
            else:
                bounded = predicate["lifetime_predicate"]
                bounds += [f"{bounded['lifetime']}: {lifetime}" for lifetime in bounded["outlives"]]
        return angled(parameters), f" where {', '.join(sorted(bounds))}" if bounds else ""

    def function(self, node: Json) -> str:
        """Leaves out the names of arguments, on which no caller depends."""
        parameters, bounds = self.generics(node["generics"])
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if node["header"][f"is_{word}"])
        inputs = ", ".join("self: " * (name == "self") + self.type(type) for name, type in node["sig"]["inputs"])
        return f"{qualifiers}fn{parameters}({inputs}) -> {self.type(node['sig']['output'])}{bounds}"
