"""Routes for the training forms and for the files of other tools."""

from fastapi import APIRouter

from planner.service import bodies, catalogue, intake, training, training_bodies, uploads
from planner.service.routes import Served

router = APIRouter(prefix="/v1", tags=["import"])


@router.get("/training")
async def training_choices(service: Served) -> training_bodies.TrainingChoices:
    """List the models, GPUs, frameworks and precisions that `POST /training` takes."""
    return await service.quick(training.choices)


@router.post("/training")
async def training_instance(service: Served, body: training_bodies.TrainingBody) -> bodies.Imported:
    """Turn the arguments of `planner train` into an instance for `POST /solves`."""
    return await service.quick(training.posed, body)


@router.post("/sizing")
async def sizing(service: Served, body: training_bodies.SizingBody) -> intake.StudyBody:
    """Turn a job, ranges of GPUs and a deadline into the body of `POST /studies`."""
    return await service.slow(training.sizing_request, body)


@router.post("/diagnosis")
async def diagnosis(
    service: Served, body: training_bodies.DiagnosisBody
) -> training_bodies.Diagnosed:
    """Evaluate a training script or configuration, and list what to change in it."""
    return await service.slow(training.diagnosed, body)


@router.get("/imports")
async def formats(service: Served) -> list[bodies.Offered]:
    """List the formats that can be imported, with their options."""
    return await service.quick(catalogue.imports)


@router.post("/recognise")
async def recognise(service: Served, body: bodies.UploadBody) -> dict[str, list[str]]:
    """Name the possible formats of each file, the most likely first; none if it is unknown."""
    return await service.quick(uploads.recognised, body)


@router.post("/imports")
async def import_file(service: Served, body: bodies.ImportBody) -> bodies.Imported:
    """Turn the file of another tool into an instance for `POST /solves`."""
    return await service.slow(uploads.imported, body, service.settings)
