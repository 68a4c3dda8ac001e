name: micromamba
description: Puts micromamba on the path. It comes from conda-forge, through the conda of the hosted runner.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
        sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
