from pathlib import Path

import numpy as np

rows, model = np.load("split.npz")["test"], np.load("model.npz")
guesses = (rows[:, :-1] @ model["weights"].T + model["offsets"]).argmax(axis=1)
Path("score.txt").write_text(f"{(guesses == rows[:, -1]).mean():.3f}\n")
