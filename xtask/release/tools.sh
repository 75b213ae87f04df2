# What the release scripts share. They source it in the repository's root.

setting() {
    sed -n "s/^$1 = //p" dist-workspace.toml | tr -d '[]" '
}

tools="$PWD/target/release-tools"
export PATH="$tools/bin:$PATH" CARGO_TARGET_DIR="$PWD/target"

# Installs version $3 of the program $1 from the package $2. A debug build saves more time than its run loses.
install_tool() {
    if [ "$("$1" --version 2>/dev/null)" != "$2 $3" ]; then
        CARGO_TARGET_DIR="$tools/build" CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
            cargo install "$2" --version "$3" --locked --debug --root "$tools" "${@:4}"
    fi
}
