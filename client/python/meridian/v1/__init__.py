"""Generated messages. After a change of the service, run in `client/`, with grpcio-tools 1.62:

    python -m grpc_tools.protoc -Iproto --python_out=python meridian/v1/database.proto
"""
