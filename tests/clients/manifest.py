"""Validates a Kubernetes manifest against the schemas of two releases, and prints its resources as a JSON array.

Usage: manifest.py FILE

Unlike the command kubernetes-validate, it also fails if a resource has no schema, as with a misspelled kind.
"""

import json
import sys

from kubernetes_validate import utils

VERSIONS = ["1.25", "1.37"]

resources = utils.resources_from_file(sys.argv[1])
for resource in resources:
    for version in VERSIONS:
        try:
            utils.validate(resource, version, strict=True)
        except (utils.ValidationError, utils.SchemaNotFoundError) as error:
            sys.exit(f"{utils.kn(resource)} is invalid in Kubernetes {version}: {error.message}")
json.dump(resources, sys.stdout)
