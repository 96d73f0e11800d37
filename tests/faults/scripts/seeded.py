"""The random numbers of a script, from the same seed as the test's faults."""

import os
import random

chance = random.Random(int(os.environ.get("AQUIFER_FAULTS_SEED", "1")))
