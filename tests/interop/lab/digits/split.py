import numpy as np

rows = np.random.default_rng(1).permutation(np.loadtxt("data/digits.csv.gz", delimiter=","))
np.savez("split.npz", train=rows[:1400], test=rows[1400:])
