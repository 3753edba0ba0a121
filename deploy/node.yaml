# The image's configuration file. QUORATE_* variables add to it, and a mounted file replaces it.
data_dir: /var/lib/quorate
listen: { http: "0.0.0.0:7001", peer: "0.0.0.0:7101" }
