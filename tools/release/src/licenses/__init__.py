"""The code of `tools/release/licenses`.

policy      reads the accepted licences and the vendored works
crates      finds the linked crates, and checks their licences and notices
generate    makes the committed notices from the crates' sources
install     writes the folder of licences for one program, with its bill of materials
schema      validates a bill of materials
command     reads the arguments, and calls the other modules
"""
