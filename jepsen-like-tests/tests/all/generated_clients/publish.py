"""Publishes a fleet's first version with a generated client, and waits until the nodes serve it."""

import os

from client import AuthenticatedClient
from client.api.rollouts import show_rollout
from client.api.versions import post_fleets_fleet_versions as publish
from client.models import PostFleetsFleetVersionsBody, Published, Rollout, RolloutOutcome

backend = {"url_pattern": "/orders", "host": ["http://127.0.0.1:19"]}
document = {"version": 3, "endpoints": [{"endpoint": "/orders", "backend": [backend]}]}

with AuthenticatedClient(base_url=os.environ["KRAKEND_CM_SERVER"], token=os.environ["KRAKEND_CM_TOKEN"]) as client:
    body = PostFleetsFleetVersionsBody.from_dict(document)
    assert body.to_dict() == document
    published = publish.sync("default", client=client, body=body, if_none_match="*")
    assert isinstance(published, Published), published
    rollout = show_rollout.sync("default", client=client, version=published.number, wait="1m")
    assert isinstance(rollout, Rollout) and rollout.outcome == RolloutOutcome.SERVED, rollout
    print(f"v{rollout.version} is on {rollout.progress.applied} node")
