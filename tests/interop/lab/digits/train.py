"""`train.py ALPHA [GATE]` fits a model. With a gate, it waits halfway until that file exists."""

import os
import pickle
import sys
import time
from pathlib import Path

import numpy as np
from sklearn.linear_model import SGDClassifier

rows = np.load("split.npz")["train"]
state = Path(os.environ["GREY_STATE"]) if "GREY_STATE" in os.environ else None
model, done = SGDClassifier(alpha=float(sys.argv[1]), random_state=1), 0
if state and (state / "last").exists():
    model, done = pickle.loads((state / "last").read_bytes())
print("from epoch", done, file=sys.stderr)

for epoch in range(done + 1, 11):
    model.partial_fit(rows[:, :-1], rows[:, -1], classes=range(10))
    if state and epoch == 5:
        (state / "new").write_bytes(pickle.dumps((model, epoch)))
        (state / "new").rename(state / f"{epoch}.done")
        print("halfway", file=sys.stderr)
        while not Path(sys.argv[2]).exists():
            time.sleep(0.2)
np.savez("model.npz", weights=model.coef_, offsets=model.intercept_)
print(model.score(rows[:, :-1], rows[:, -1]))
