"""The advertised APIs and features. Aquifer's ranges must cover those of both releases exactly."""

from brokers import KAFKA_3, KAFKA_4
from codec import all_schemas
from exchange import Exchange

RELEASES = [KAFKA_4, KAFKA_3]


def scenario_apis(x: Exchange) -> None:
    requests = [schema for schema in all_schemas().values() if schema["type"] == "request"]
    names = {schema["apiKey"]: schema["name"].removesuffix("Request") for schema in requests}
    for api in sorted(x.require("ApiVersions", 4, **software())["ApiKeys"], key=lambda api: api["ApiKey"]):
        x.note(f"{api['ApiKey']} {names[api['ApiKey']]}", f"versions {api['MinVersion']}-{api['MaxVersion']}")


def scenario_features(x: Exchange) -> None:
    # Version 3 omits the supported features that start at level 0, because its clients reject them.
    for version in (3, 4):
        response = x.require("ApiVersions", version, **software())
        for feature in sorted(response["SupportedFeatures"], key=lambda feature: feature["Name"]):
            levels = f"versions {feature['MinVersion']}-{feature['MaxVersion']}"
            x.note(f"{feature['Name']} supported in version {version}", levels)
        for feature in sorted(response["FinalizedFeatures"], key=lambda feature: feature["Name"]):
            levels = f"levels {feature['MinVersionLevel']}-{feature['MaxVersionLevel']}"
            x.note(f"{feature['Name']} finalized in version {version}", levels)


def software() -> dict[str, str]:
    return {"ClientSoftwareName": "exchanges", "ClientSoftwareVersion": "1"}
